package runner

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/crontab"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

const (
	pingTimeout = 10 * time.Second // for one request, and for all that are left when the runner exits
	pingTries   = 3                // of a result; a start is sent once, because it would delay the result
	maxPings    = 8                // that wait for one line; a further one replaces the oldest
)

// A pingKind says what a ping reports. But for a success, it is the last part of the URL's path.
type pingKind string

const (
	pingStart   pingKind = "start"
	pingSuccess pingKind = "success"
	pingFail    pingKind = "fail"
)

// A ping is one request to the --ping-url of a line.
type ping struct {
	line *crontab.Job
	slot time.Time
	kind pingKind
	body string
}

// url returns the address of the ping. Its parameter rid is the same for all attempts at a slot, so the receiver
// can match an end with its start, also if runs overlap or change hosts.
func (p ping) url() (string, error) {
	u, err := url.Parse(pingURLOf(p.line))
	if err != nil {
		return "", err
	}
	if p.kind != pingSuccess {
		u = u.JoinPath(string(p.kind))
	}
	id := sha256.Sum256(fmt.Append(nil, p.line.Name, " ", p.slot.Unix()))
	id[6] = id[6]&0x0f | 0x40 // the version and the variant of a UUID
	id[8] = id[8]&0x3f | 0x80
	query := fmt.Sprintf("%s&rid=%x-%x-%x-%x-%x", u.RawQuery, id[:4], id[4:6], id[6:8], id[8:10], id[10:16])
	u.RawQuery = strings.TrimPrefix(query, "&")
	return u.String(), nil
}

func pingURLOf(line *crontab.Job) string {
	return strings.ReplaceAll(line.PingURL, "{name}", slugOf(line.Name))
}

// pingWarnings names the lines whose failures their receiver would not show. No warning has a part of a URL.
//
// Lines that share a URL keep it: a receiver has no check for a URL that the runner makes up.
func pingWarnings(lines []crontab.Job) (warnings []string) {
	otherService := regexp.MustCompile(`/api/push/|/api/\d+/cron/|[?&](status|state)=`) // Uptime Kuma, Sentry, and the like
	owners := make(map[string]string)                                                   // the first job with each URL
	for _, line := range lines {
		turnedOff := line.Schedule == nil && !line.AtReboot()
		if line.PingURL == "" || line.Suspended || turnedOff {
			continue
		}
		place := fmt.Sprintf("%s: line %d: ", line.File, line.Line)
		if otherService.MatchString(line.PingURL) {
			warnings = append(warnings, place+`a failure goes to URL/fail, which Uptime Kuma, Sentry and other services with the result in the query do not know; `+
				`instead of a ping URL, write COMMAND && { curl -fsS -m 10 'URL?status=up' || true; } with --on-failure "curl -fsS -m 10 'URL?status=down'"; for Sentry, use ok and error`)
		}
		address := pingURLOf(&line)
		if other, taken := owners[address]; taken {
			warnings = append(warnings, place+fmt.Sprintf("%s and %s have the same ping URL, so one's success hides the other's failure; "+
				"give each its own --ping-url, or use {name} with names that differ in a-z, 0-9 or _", output.QuoteName(other), output.QuoteName(line.Name)))
		} else {
			owners[address] = line.Name
		}
	}
	return warnings
}

// slugOf returns a name in lower case, with a hyphen for each character that healthchecks.io refuses.
func slugOf(name string) string {
	return strings.Map(func(r rune) rune {
		if strings.ContainsRune("abcdefghijklmnopqrstuvwxyz0123456789_", r) {
			return r
		}
		return '-'
	}, strings.ToLower(name))
}

// A pinger sends pings in the background, in order for each line. It is safe for concurrent use.
type pinger struct {
	log     *cronLog
	client  http.Client
	ctx     context.Context // ends when close gives up
	cancel  context.CancelFunc
	senders sync.WaitGroup

	mu     sync.Mutex
	queues map[string][]ping // by the line's name; a line has an entry while its sender runs
}

func newPinger(log *cronLog) *pinger {
	p := &pinger{log: log, queues: make(map[string][]ping)}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.client.Timeout = pingTimeout
	p.client.CheckRedirect = func(next *http.Request, earlier []*http.Request) error {
		next.Header.Del("Referer") // It has the secret URL.
		if len(earlier) > 5 {
			return http.ErrUseLastResponse
		}
		return nil
	}
	return p
}

// send queues a ping, if its line has a URL. It never waits for the receiver.
func (p *pinger) send(next ping) {
	if next.line.PingURL == "" {
		return
	}
	name := next.line.Name
	p.mu.Lock()
	queue, sending := p.queues[name]
	full := len(queue) == maxPings
	if full {
		queue = queue[1:]
	}
	p.queues[name] = append(queue, next)
	p.mu.Unlock()
	if full {
		p.log.Warn("not reported", "job", name, "cause", "the receiver is too slow")
	}
	if !sending {
		p.senders.Go(func() { p.sendQueue(name) })
	}
}

func (p *pinger) sendQueue(name string) {
	for {
		p.mu.Lock()
		queue := p.queues[name]
		if len(queue) == 0 {
			delete(p.queues, name)
			p.mu.Unlock()
			return
		}
		p.queues[name] = queue[1:]
		p.mu.Unlock()
		p.deliver(queue[0])
	}
}

// deliver sends a ping, and logs a failure. After a lost reply the receiver gets a result twice.
func (p *pinger) deliver(next ping) {
	for try := 1; ; try++ {
		problem, mayPass := p.post(next)
		if problem == "" {
			return
		}
		again := mayPass && next.kind != pingStart && try < pingTries
		if !again || driver.Sleep(p.ctx, time.Duration(try)*time.Second) != nil {
			p.log.Warn("not reported", "job", next.line.Name, "ping", string(next.kind), "cause", problem)
			return
		}
	}
}

// post makes one request. problem is "" after a success, and has no part of the URL or of the reply's text.
func (p *pinger) post(next ping) (problem string, mayPass bool) {
	var request *http.Request
	address, err := next.url()
	if err == nil {
		request, err = http.NewRequestWithContext(p.ctx, http.MethodPost, address, strings.NewReader(next.body))
	}
	if err != nil {
		return "the URL is not valid", false
	}
	request.Header.Set("Content-Type", "text/plain; charset=utf-8")
	request.Header.Set("User-Agent", "distlock")
	reply, err := p.client.Do(request)
	if err != nil {
		return describeRequestError(err), true
	}
	defer reply.Body.Close()
	_, _ = io.CopyN(io.Discard, reply.Body, 4096) // The connection can then be used again.
	code := reply.StatusCode
	if code < http.StatusMultipleChoices {
		return "", false
	}
	return fmt.Sprint("the receiver has replied with the status ", code), code >= http.StatusInternalServerError || code == http.StatusTooManyRequests
}

// describeRequestError names only the kind of an error, because with some services even the host is the secret.
func describeRequestError(err error) string {
	if _, ok := errors.AsType[*net.DNSError](err); ok {
		return "the receiver's host name cannot be resolved"
	}
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return "the receiver's certificate is not trusted; install ca-certificates, or set SSL_CERT_FILE"
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno.Error()
	}
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		return "the receiver has not replied in time"
	}
	return "the receiver has sent no valid reply; check the URL's scheme and port, and any proxy"
}

// close waits for the pings that are left, for pingTimeout at most, or until impatient ends.
func (p *pinger) close(impatient context.Context) {
	defer p.cancel()
	defer context.AfterFunc(impatient, p.cancel)()
	defer time.AfterFunc(pingTimeout, p.cancel).Stop()
	p.senders.Wait()
}
