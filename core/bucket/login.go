package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

// LoginError replaces the error of a login package, whose text may quote a secret or the output of a program. status
// is that of the login service's reply, or 0. A failure without a reply is an outage if the login has worked
// before. Otherwise it usually means that there are no credentials.
func LoginError(err error, status int, workedBefore bool, fix string) error {
	reason := "no usable credentials were found"
	transient := workedBefore
	if status >= http.StatusBadRequest {
		reason = fmt.Sprintf("the login service replied %d", status)
		transient = status == http.StatusTooManyRequests || status >= http.StatusInternalServerError
	} else if e, ok := errors.AsType[*net.OpError](err); ok {
		reason = e.Error()
	}
	if code := loginCode(err); code != "" {
		reason += " (" + code + ")"
	}
	class := core.Denied
	if transient {
		class = core.NotReady
	}
	return errclass.New(class, errors.New("the login failed: "+reason), "%s", fix)
}

// loginCode returns the name that AWS, Microsoft Entra ID or OAuth has for the error of a login, or "".
func loginCode(err error) string {
	var coded interface{ ErrorCode() string }
	if errors.As(err, &coded) && isName(coded.ErrorCode(), 64) {
		return coded.ErrorCode()
	}
	find := func(pattern string) string { return regexp.MustCompile(pattern).FindString(fmt.Sprint(err)) }
	return cmp.Or(find(`AADSTS\d{5,7}`), find(`invalid_(client|grant|request|scope|target)|unauthorized_client|access_denied`))
}

// Tokens caches an access token. It gets the next one in the background, so that renewals do not wait for a login.
type Tokens struct {
	// Login returns a token and its expiry, which is zero if there is none. Its errors come from [LoginError].
	Login func(ctx context.Context, workedBefore bool) (string, time.Time, error)

	task Task

	mu       sync.Mutex
	token    string    // the latest; "" before the first login
	expires  time.Time // by the wall clock, which also runs while the process is frozen
	lastTry  time.Time // when a login last began
	rejected bool      // The server has refused token.
}

const (
	refreshAhead = 3 * time.Minute // Metadata servers issue no new token much earlier.
	refreshPause = 10 * time.Second
	expiryMargin = 5 * time.Second
)

// Get returns a token.
func (t *Tokens) Get(ctx context.Context) (string, error) {
	token, usable, due := t.cached()
	if usable {
		if due {
			t.task.start(ctx, t.refresh) // A failure is reported once the token has expired.
		}
		return token, nil
	}
	if err := t.task.Do(ctx, "the login", t.refresh); err != nil {
		return "", err
	}
	token, _, _ = t.cached()
	return token, nil
}

func (t *Tokens) cached() (token string, usable, due bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	left := time.Until(t.expires)
	return t.token, !t.rejected && left > expiryMargin, left < refreshAhead && time.Since(t.lastTry) > refreshPause
}

func (t *Tokens) refresh(ctx context.Context) error {
	t.mu.Lock()
	t.lastTry = time.Now()
	workedBefore := t.token != ""
	t.mu.Unlock()
	token, expires, err := t.Login(ctx, workedBefore)
	if err != nil {
		return err
	}
	if expires.IsZero() {
		expires = time.Now().Add(time.Hour)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.token = token
	t.expires = expires.Round(0)
	t.rejected = false
	return nil
}

// Fetch sends a request with a token. After a 401, which has changed nothing, it logs in again, and repeats the request
// once if that gives another token.
func (t *Tokens) Fetch(c *Client, req *http.Request) (reply Reply, err error) {
	refused := ""
	for range 2 {
		token, err := t.Get(req.Context())
		if unchanged := reply.Status != 0 && token == refused; unchanged || err != nil {
			return reply, err
		}
		req = req.Clone(req.Context())
		req.Header.Set("Authorization", "Bearer "+token)
		if req.GetBody != nil {
			if req.Body, err = req.GetBody(); err != nil {
				return reply, err
			}
		}
		if reply, err = c.Fetch(req); err != nil || reply.Status != http.StatusUnauthorized {
			return reply, err
		}
		refused = token
		t.mu.Lock()
		t.rejected = t.rejected || t.token == token
		t.mu.Unlock()
	}
	return reply, nil
}

// Close ends a login that is still running.
func (t *Tokens) Close() { t.task.Close() }
