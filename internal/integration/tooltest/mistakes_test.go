//go:build unix

package tooltest

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"net"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// The classes of errors, as distlock doctor prints them.
const (
	unreachable   = "unreachable"
	notReady      = "not ready"
	denied        = "denied"
	misconfigured = "misconfigured"
)

// A mistake is a row of the table, whose columns are the backends.
type mistake struct {
	name  backends.Mistake
	class string

	// listen makes an address that stands for a server. If it is nil the row needs real servers.
	listen  func(*testing.T) string
	servers backends.Config

	// spoil makes the mistake in an access that works. It is nil if the servers are at fault.
	spoil func(*backends.Access)

	quick bool // It waits for no timeout, and needs no servers of its own.
}

func mistakes() []mistake {
	type access = backends.Access
	login, tls := backends.Config{Login: true}, backends.Config{TLS: true}
	return []mistake{
		{name: backends.ClosedPort, class: unreachable, quick: true, listen: func(t *testing.T) string { return locktest.Refusing(t) }},
		{name: backends.ClosingPort, class: unreachable, quick: true, listen: closingPort},
		{name: backends.SilentServer, class: unreachable, listen: func(t *testing.T) string { return faultproxy.FakeServer(t, func(net.Conn) {}) }},
		{name: backends.WrongPassword, class: denied, servers: login, spoil: func(a *access) { a.Password = backends.OtherPassword }},
		{name: backends.MissingRight, class: denied, servers: login, spoil: func(a *access) { a.User = backends.Guest }},
		{name: backends.NoCertificate, class: denied, servers: backends.Config{TLS: true, Certificates: true}},
		{name: backends.TLSOnlyInClient, class: misconfigured, quick: true, spoil: func(a *access) { a.TLS = true }},
		{name: backends.TLSOnlyInServer, class: misconfigured, servers: tls, spoil: func(a *access) { a.TLS = false }},
		{name: backends.Untrusted, class: misconfigured, servers: tls, spoil: func(a *access) { a.CA = "" }},
		{name: backends.WrongPlace, class: misconfigured, quick: true, spoil: func(a *access) { a.Place = backends.MissingPlace }},
		{name: backends.NotReady, class: notReady, servers: backends.Config{Interruptive: true}},
	}
}

// closingPort returns the address of a balancer without a server, which closes each connection that it accepts.
func closingPort(t *testing.T) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	var accepting sync.WaitGroup
	accepting.Go(func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			c.Close()
		}
	})
	t.Cleanup(func() { l.Close(); accepting.Wait() })
	return l.Addr().String()
}

// isQuickOn reports whether .ci/run has time for a cell.
func (m mistake) isQuickOn(b backends.Backend) bool {
	return m.quick && !slices.Contains(b.Mistakes.Slow, m.name) && (m.listen != nil || b.IsShared())
}

// All backends give the same class, exit code and kind of fix for the same mistake.
func TestMistakes(t *testing.T) {
	t.Parallel()
	var columns sync.WaitGroup // They mostly wait, so -parallel must not limit them.
	defer columns.Wait()
	for _, b := range backends.All() {
		columns.Go(func() { t.Run(b.Name, func(t *testing.T) { makeMistakes(t, b, true) }) })
	}
}

// The remaining cells of TestMistakes, which wait for a timeout or start servers.
func TestNightlyMistakes(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	for _, b := range backends.All() {
		t.Run(b.Name, func(t *testing.T) {
			t.Parallel()
			makeMistakes(t, b, false)
		})
	}
}

// makeMistakes runs the quick cells of a column, or the others.
func makeMistakes(t *testing.T, b backends.Backend, quick bool) {
	if like := b.Mistakes.LikeThoseOf; like != "" {
		t.Logf("the column %s stands for this one", backends.Named(like).Name)
		return
	}
	var withoutServers sync.WaitGroup
	defer withoutServers.Wait()
	for _, m := range mistakes() {
		run := func() { t.Run(string(m.name), func(t *testing.T) { m.on(b).check(t, b) }) }
		switch reason, impossible := b.Mistakes.Impossible[m.name]; {
		case m.isQuickOn(b) != quick:
		case impossible:
			require.NotEmpty(t, reason)
			t.Logf("there can be no %s: %s", m.name, reason)
		case m.listen != nil || quick:
			withoutServers.Go(run)
		default:
			run()
		}
	}
}

// arrange returns an access with the mistake. resume, if it is not nil, makes the servers ready.
func (m mistake) arrange(t *testing.T, b backends.Backend) (a backends.Access, resume func() error) {
	a = b.Default
	a.Dir = t.TempDir()
	switch {
	case m.listen != nil:
		for range b.Hosts {
			a.Addrs = append(a.Addrs, m.listen(t))
		}
	case m.isQuickOn(b) && b.Hosts > 0:
		shared := backends.Named(cmp.Or(b.Mistakes.ServersOf, b.Name)).Shared(t)
		scheme, _, _ := strings.Cut(shared, ":")
		u, err := lockurl.Scheme{Names: []string{scheme}}.ParseURL(shared)
		require.NoError(t, err)
		a.Addrs, a.User = u.Hosts, u.User.Username()
		a.Password, _ = u.User.Password()
		if endpoint := regexp.MustCompile(`[?&]endpoint=http://([^/&]+)`).FindStringSubmatch(shared); endpoint != nil {
			a = b.Default
			a.Addrs = endpoint[1:]
		}
	default:
		d := b.New(t, m.servers)
		a = d.Access
		if !m.servers.Certificates { // Without the mistake it works.
			code, out := finish(t, client(t, b, a, "run", "--timeout=1m", "control", "--", "true"))
			require.Zero(t, code, out)
		}
		if m.servers.Interruptive {
			var err error
			resume, err = d.Interrupt(t.Context())
			require.NoError(t, err)
		}
	}
	if m.spoil != nil {
		m.spoil(&a)
	}
	return a, resume
}

// on returns the row with the class that it has on a backend.
func (m mistake) on(b backends.Backend) mistake {
	for _, other := range mistakes() {
		if other.name == b.Mistakes.Disguised[m.name] {
			m.class = other.class
		}
	}
	return m
}

// check makes the mistake with doctor and with run.
func (m mistake) check(t *testing.T, b backends.Backend) {
	a, resume := m.arrange(t, b)
	job := func(flag string) *exec.Cmd { return client(t, b, a, "run", flag, rand.Text(), "--", "true") }
	var runs sync.WaitGroup
	defer runs.Wait()
	var refusal string
	switch m.class {
	case unreachable:
		runs.Go(func() {
			if patient := job("--timeout=1h"); awaitWaiting(t, patient) != nil {
				_ = patient.Process.Kill()
				_ = patient.Wait()
			}
		})
		fallthrough
	case denied, misconfigured:
		runs.Go(func() {
			var code int
			code, refusal = finish(t, job(map[bool]string{true: "--quiet", false: "--timeout=1h"}[m.class == unreachable]))
			assert.Equal(t, 69, code, refusal)
			assert.NotContains(t, refusal, "waiting for")
		})
	}
	fix := m.checkDoctor(t, b, a)
	if m.class == notReady {
		waiter := job("--quiet")
		stderr := awaitWaiting(t, waiter)
		require.NoError(t, resume())
		require.NotNil(t, stderr)
		for stderr.Scan() {
			t.Log(stderr.Text())
		}
		require.NoError(t, waiter.Wait())
		return
	}
	runs.Wait()
	t.Logf("run: %s", refusal)
	assert.NotContains(t, refusal, backends.Password)
	first, further, _ := strings.Cut(fix, "\n") // The backend is named after the first line.
	assert.Contains(t, refusal, first)
	assert.Contains(t, refusal, "\n"+further)
}

// checkDoctor checks the verdict, the class and the fix of distlock doctor, and returns the fix.
func (m mistake) checkDoctor(t *testing.T, b backends.Backend, a backends.Access) string {
	out, _ := client(t, b, a, "doctor", "--json", "--timeout=2m").Output()
	t.Logf("doctor: %s", out)
	var report healthCheck
	assert.NoError(t, json.Unmarshal(out, &report))
	assert.Equal(t, "unusable", report.Verdict)
	assert.Equal(t, m.class, report.Class)
	assert.NotContains(t, string(out), backends.Password)
	assert.NotEmpty(t, report.Cure)
	hint := b.Mistakes.Hints[m.name]
	if a.Proxied {
		hint = cmp.Or(b.Mistakes.ProxiedHints[m.name], hint)
	}
	assert.Contains(t, report.Cure, hint)
	for _, other := range backends.All() {
		for _, term := range other.Mistakes.Terms {
			if !slices.Contains(b.Mistakes.Terms, term) {
				assert.NotContains(t, report.Cure, term, "the fix is for %s", other.Name)
			}
		}
	}
	return report.Cure
}

// client returns a run of the tool that is ended if it hangs.
func client(t *testing.T, b backends.Backend, a backends.Access, args ...string) *exec.Cmd {
	url, err := b.URL(a)
	assert.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, tool, args...)
	cmd.Env = append(os.Environ(), "DISTLOCK_URL="+url)
	if a.CA != "" && !strings.Contains(url, a.CA) && !b.Default.TLS { // The URL cannot name the authority.
		cmd.Env = append(cmd.Env, "SSL_CERT_FILE="+a.CA)
	}
	if a.User == backends.Guest && os.Geteuid() == 0 { // Root lacks no right to files.
		const nobody = 65534
		cmd.Dir, cmd.SysProcAttr = "/", &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	}
	return cmd
}

// finish runs the tool to its end, and returns its exit code and its output.
func finish(t *testing.T, cmd *exec.Cmd) (int, string) {
	out, err := cmd.CombinedOutput()
	assert.NotNil(t, cmd.ProcessState, err)
	return cmd.ProcessState.ExitCode(), string(out)
}

// awaitWaiting starts the tool, and returns the rest of its standard error once it says that it waits for the
// backend. If it ends instead, the test fails and the result is nil.
func awaitWaiting(t *testing.T, cmd *exec.Cmd) *bufio.Scanner {
	stderr, err := cmd.StderrPipe()
	if !assert.NoError(t, err) || !assert.NoError(t, cmd.Start()) {
		return nil
	}
	var seen []string
	for lines := bufio.NewScanner(stderr); lines.Scan(); seen = append(seen, lines.Text()) {
		if strings.Contains(lines.Text(), "waiting for the backend") {
			return lines
		}
	}
	t.Errorf("%q did not wait for the backend: %v: %q", cmd.Args[1:], cmd.Wait(), seen)
	return nil
}
