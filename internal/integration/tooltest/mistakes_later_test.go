//go:build unix

package tooltest

import (
	"bufio"
	"cmp"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// A detour is the second form of a row of TestMistakes. A run waits for a holder at servers that accept its
// access. For a while its addresses then lead to servers for which the same access is the mistake.
type detour struct {
	home, away backends.Config // A row that has listen needs no servers for away.
	spoiled    bool            // The run has the row's spoiled access, and not that of home.
}

func detours() map[backends.Mistake]detour {
	type config = backends.Config
	login := config{Login: true}
	lenient := config{Login: true, Lenient: true}
	tls := config{TLS: true}
	mutualTLS := config{TLS: true, Certificates: true}
	return map[backends.Mistake]detour{
		backends.ClosedPort:      {},
		backends.ClosingPort:     {},
		backends.SilentServer:    {},
		backends.WrongPassword:   {home: config{Login: true, Rotated: true}, away: login, spoiled: true},
		backends.MissingRight:    {home: lenient, away: login, spoiled: true},
		backends.WrongPlace:      {home: lenient, away: login, spoiled: true},
		backends.NoCertificate:   {home: tls, away: mutualTLS},
		backends.Untrusted:       {home: tls, away: config{TLS: true, Rotated: true}}, // Each deployment has an authority of its own.
		backends.TLSOnlyInClient: {home: tls, away: login},
		backends.TLSOnlyInServer: {home: login, away: tls},
		backends.NotReady:        {away: config{Interruptive: true}},
	}
}

// A run that has found its lock held waits out each mistake, names it, and runs when the mistake has passed.
func TestMistakesThatBeginLater(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"redis", "redlock"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			makeMistakesLater(t, backends.Named(name), backends.WrongPassword)
		})
	}
}

// The whole table of TestMistakesThatBeginLater.
func TestNightlyMistakesThatBeginLater(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	for _, b := range backends.All() {
		t.Run(b.Name, func(t *testing.T) {
			t.Parallel()
			makeMistakesLater(t, b, "")
		})
	}
}

// makeMistakesLater runs the only cell of a column, or all cells if only is empty.
func makeMistakesLater(t *testing.T, b backends.Backend, only backends.Mistake) {
	if like := b.Mistakes.LikeThoseOf; like != "" {
		t.Logf("the column %s stands for this one", like)
		return
	}
	c := &column{Backend: b, owner: t, started: make(map[backends.Config]*backends.Deployment)}
	var cells sync.WaitGroup // They mostly wait, so -parallel must not limit them.
	defer cells.Wait()
	for _, m := range mistakes() {
		switch reason := cmp.Or(b.Mistakes.Impossible[m.name], b.Mistakes.NeverLater[m.name]); {
		case only != "" && m.name != only:
		case reason != "":
			t.Logf("no %s can begin later: %s", m.name, reason)
		case b.Hosts == 0:
			cells.Go(func() { t.Run(string(m.name), func(t *testing.T) { m.checkLaterOnFiles(t, b) }) })
		default:
			cells.Go(func() { t.Run(string(m.name), func(t *testing.T) { m.on(b).checkLater(t, c) }) })
		}
	}
}

// A column has the servers that the cells of one backend share.
type column struct {
	backends.Backend
	owner *testing.T // whose end stops the servers

	mu      sync.Mutex
	started map[backends.Config]*backends.Deployment
}

// A borrower is a test whose cleanups wait for the end of its parent.
type borrower struct {
	*testing.T
	parent *testing.T
}

func (b borrower) Cleanup(f func()) { b.parent.Cleanup(f) }

// servers returns the servers with a configuration, which it starts for the first cell that asks.
func (c *column) servers(t *testing.T, config backends.Config) *backends.Deployment {
	if c.Mistakes.StandIn != nil {
		config = c.Mistakes.StandIn(config)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.started[config] == nil {
		c.started[config] = c.New(borrower{t, c.owner}, config)
	}
	return c.started[config]
}

// arrangeLater returns an access that works, and the addresses at which it is the mistake.
func (m mistake) arrangeLater(t *testing.T, c *column) (a backends.Access, wrong []string) {
	way, listed := detours()[m.name]
	require.True(t, listed, "the row needs a detour")
	a = c.servers(t, way.home).Access
	if way.spoiled {
		m.spoil(&a)
	}
	if m.listen != nil {
		for range c.Hosts {
			wrong = append(wrong, m.listen(t))
		}
		return a, wrong
	}
	away := c.servers(t, way.away)
	if a.TLS && away.TLS && m.name != backends.Untrusted {
		a.CA = joinFiles(t, a.Dir, a.CA, away.CA)
	}
	if m.name == backends.MissingRight { // The tables exist, as they would if the right had been revoked.
		code, out := finish(t, client(t, c.Backend, away.Access, "run", "--timeout=1m", "control", "--", "true"))
		require.Zero(t, code, out)
	}
	if way.away.Interruptive {
		resume, err := away.Interrupt(c.owner.Context())
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, resume()) })
	}
	for i, addr := range away.Addrs {
		if len(away.Addrs) == c.Hosts || away.Servers[i].Running() { // Interrupt kills members of a cluster.
			wrong = append(wrong, addr)
		}
	}
	return a, wrong
}

// checkLater lets the mistake begin while a run waits for a holder, and then pass.
func (m mistake) checkLater(t *testing.T, c *column) {
	direct, wrong := m.arrangeLater(t, c)
	front := newBalancer(t, direct.Addrs)
	a := direct
	a.Addrs = front.addrs
	a.Proxied = true
	name := rand.Text()
	left := filepath.Join(a.Dir, name)
	holder := hold(t, client(t, c.Backend, direct, "run", "--timeout=1m", name, "--", "sh", "-c", holdScript))
	waiter := follow(t, client(t, c.Backend, a, "run", name, "--", "test", "-e", left))
	waiter.await("waiting for " + name)

	if m.name == backends.ClosedPort {
		front.close()
	} else {
		front.leadTo(wrong)
	}
	a.Addrs = wrong[:c.Hosts]
	fix, _, _ := strings.Cut(m.checkDoctor(t, c.Backend, a), "\n") // A first contact still fails.
	waiter.await("waiting for the backend", cmp.Or(c.Mistakes.OutageLater[m.name], fix))

	front.leadTo(direct.Addrs)
	require.NoError(t, os.WriteFile(left, nil, 0o644))
	holder.succeeds()
	waiter.succeeds()
}

// checkLaterOnFiles replaces the directory. For check_interval after that, a waiter may still be granted the old
// file. The holder is stopped for so long, because it would release the file as soon as it noticed the change.
func (m mistake) checkLaterOnFiles(t *testing.T, b backends.Backend) {
	a := b.New(t, backends.Config{}).Access
	a.User = backends.Guest
	parent := filepath.Join(a.Dir, backends.Guest)
	require.NoError(t, os.Chmod(parent, 0o777|os.ModeSticky))
	holder := hold(t, client(t, b, a, "run", "report", "--", "sh", "-c", holdScript))
	waiter := follow(t, client(t, b, a, "run", "report", "--", "true"))
	waiter.await("waiting for report")

	require.NoError(t, holder.cmd.Process.Signal(syscall.SIGSTOP))
	require.NoError(t, os.Rename(parent, parent+".old"))
	if m.name == backends.MissingRight {
		require.NoError(t, os.Mkdir(parent, 0o555))
	} else {
		require.NoError(t, os.WriteFile(parent, nil, 0o644))
	}
	const checkInterval = 2 * time.Second
	time.Sleep(checkInterval)
	require.NoError(t, holder.cmd.Process.Signal(syscall.SIGCONT))
	require.NoError(t, holder.stdin.Close())
	waiter.await("waiting for the backend", b.Mistakes.Hints[m.name])
	require.NoError(t, os.Remove(parent))
	require.NoError(t, os.Chmod(a.Dir, 0o777|os.ModeSticky)) // The waiter creates its directory again.
	waiter.succeeds()
}

// The standbys of a job outlast refused logins: the three that wait at the server, and a fourth that logs in anew
// for each look. Every attempt fails, so each standby must take over.
func TestStandbysOutlastRefusedLogins(t *testing.T) {
	t.Parallel()
	b := backends.Named("redis")
	home := b.New(t, backends.Config{Login: true})
	rotated := b.New(t, backends.Config{Login: true, Rotated: true})
	front := newBalancer(t, home.Addrs)
	a := home.Access
	a.Addrs = front.addrs
	job := func(a backends.Access, script string) *exec.Cmd {
		return client(t, b, a, "run", yearly(), "--attempts=5", "report", "--", "sh", "-c", script)
	}
	first := hold(t, job(home.Access, holdScript+"; exit 3"))
	var standbys []*process
	for _, says := range []string{"held", "held", "held", "without a connection"} {
		standby := follow(t, job(a, "exit 3"))
		standby.await("waiting for report", says)
		standbys = append(standbys, standby)
	}

	front.leadTo(rotated.Addrs)
	for _, standby := range standbys {
		standby.await("waiting for the backend", "password")
	}
	require.Equal(t, 69, follow(t, job(a, "true")).exitCode(), "a new start must fail at once")

	front.leadTo(home.Addrs)
	require.Equal(t, 3, first.exitCode())
	for _, standby := range standbys {
		require.Equal(t, 3, standby.exitCode())
	}
}

// joinFiles returns a new file in dir with the contents of the files.
func joinFiles(t *testing.T, dir string, files ...string) string {
	var all []byte
	for _, file := range files {
		content, err := os.ReadFile(file)
		require.NoError(t, err)
		all = append(all, content...)
	}
	joined := filepath.Join(dir, rand.Text())
	require.NoError(t, os.WriteFile(joined, all, 0o644))
	return joined
}

// A balancer has fixed addresses, which lead to changing servers.
type balancer struct {
	t       *testing.T
	addrs   []string
	proxies []*faultproxy.Proxy // nil while the ports are closed
}

func newBalancer(t *testing.T, servers []string) *balancer {
	b := &balancer{t: t}
	for range servers {
		b.addrs = append(b.addrs, reservedAddr(t))
	}
	t.Cleanup(b.close)
	b.leadTo(servers)
	return b
}

// leadTo resets all connections, and sends new ones to the servers.
func (b *balancer) leadTo(servers []string) {
	for i, addr := range b.addrs {
		if i < len(b.proxies) {
			b.proxies[i].SetTarget(servers[i])
			b.proxies[i].Cut()
			continue
		}
		proxy, err := faultproxy.StartAt(addr, servers[i])
		// A child between fork and exec still has the listener that was closed.
		for limit := time.Now().Add(time.Minute); errors.Is(err, syscall.EADDRINUSE) && time.Now().Before(limit); {
			time.Sleep(10 * time.Millisecond)
			proxy, err = faultproxy.StartAt(addr, servers[i])
		}
		require.NoError(b.t, err)
		proxy.KeepLastReplies()
		b.proxies = append(b.proxies, proxy)
	}
}

// close closes the ports until the next leadTo.
func (b *balancer) close() {
	for _, proxy := range b.proxies {
		proxy.Close()
	}
	b.proxies = nil
}

// reservedAddr returns an address to listen on. An open connection keeps the system from giving the port
// to others while nobody listens.
func reservedAddr(t *testing.T) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	dialed, err := net.Dial("tcp", l.Addr().String())
	require.NoError(t, err)
	accepted, err := l.Accept()
	require.NoError(t, err)
	t.Cleanup(func() { dialed.Close(); accepted.Close() })
	return l.Addr().String()
}

// A process is a run of the tool whose standard error the test reads and logs.
type process struct {
	t      *testing.T
	cmd    *exec.Cmd
	stdin  io.Closer
	stderr *bufio.Scanner
}

// follow starts cmd, whose context must end with the test.
func follow(t *testing.T, cmd *exec.Cmd) *process {
	stdin, err := cmd.StdinPipe()
	require.NoError(t, err)
	stderr, err := cmd.StderrPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	return &process{t, cmd, stdin, bufio.NewScanner(stderr)}
}

// holdScript runs until its standard input is closed.
const holdScript = "echo command runs >&2; cat"

// hold starts a run of holdScript, and returns when that has the lock.
func hold(t *testing.T, cmd *exec.Cmd) *process {
	p := follow(t, cmd)
	p.await("command runs")
	return p
}

// scan reads the next line, and reports whether there is one.
func (p *process) scan() bool {
	if !p.stderr.Scan() {
		return false
	}
	p.t.Logf("pid %d: %s", p.cmd.Process.Pid, p.stderr.Text())
	require.NotContains(p.t, p.stderr.Text(), backends.Password)
	return true
}

// await reads until it has seen the texts, in that order.
func (p *process) await(texts ...string) {
	p.t.Helper()
	for len(texts) > 0 {
		if !p.scan() {
			p.t.Fatalf("the run ended without saying %q: %v", texts[0], p.cmd.Wait())
		}
		for len(texts) > 0 && strings.Contains(p.stderr.Text(), texts[0]) {
			texts = texts[1:]
		}
	}
}

// exitCode closes the standard input, and waits for the end of the run.
func (p *process) exitCode() int {
	require.NoError(p.t, p.stdin.Close())
	for p.scan() {
	}
	_ = p.cmd.Wait()
	return p.cmd.ProcessState.ExitCode()
}

func (p *process) succeeds() {
	p.t.Helper()
	require.Zero(p.t, p.exitCode())
}
