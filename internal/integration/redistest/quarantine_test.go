//go:build unix

package redistest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/redis"
)

// With Quarantine, a server that has just started grants nothing, for any kind of object or
// acquire. Waiters acquire once it has been up for one lease duration.
func TestQuarantine(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	o := longLease()
	o.Quarantine = true
	p := open(t, server.URL(), o)
	all := []core.Lock{p.NewLock("a"), core.Reader(p.NewRWLock("a")), core.Writer(p.NewRWLock("a")), p.NewSemaphore("a", 2)}
	for _, l := range all {
		_, err := l.TryAcquire(testContext(t))
		requireReason(t, err, redis.Restarted)
	}
	refused := make(chan error, 20)
	for range cap(refused) { // Some of the calls are merged.
		go func() {
			_, err := p.NewLock("a").TryAcquire(testContext(t))
			refused <- err
		}()
	}
	for range cap(refused) {
		requireReason(t, <-refused, redis.Restarted)
	}
	q := open(t, server.URL()+"?quarantine=true&lease=1s&claim=1s", nil)
	releaseMaybeExpired(t, acquire(t, q.NewLock("b")))
	releaseMaybeExpired(t, acquire(t, q.NewSemaphore("b", 2)))
	info := admin(t, server).InfoMap(testContext(t), "server")
	require.NotContains(t, []string{"0", "1"}, info.Item("Server", "uptime_in_seconds"), "seconds, of which up to one is too many")
	require.Empty(t, admin(t, server).Keys(testContext(t), "distlock:{a}*").Val(), "the refused acquires have left no keys")
}

// The quarantine lasts for the lease of the provider, whatever lease a caller asks for. So no
// lock may have a longer one.
func TestQuarantineLastsForTheProvidersLease(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	exported, err := acquire(t, open(t, server.URL(), longLease()).NewLock("exported")).(core.Exporter).Export(testContext(t))
	require.NoError(t, err)
	o := longLease()
	o.Quarantine = true
	p := open(t, server.URL(), o)

	// By then a quarantine of the short lease would be over.
	releaseMaybeExpired(t, acquire(t, open(t, server.URL()+"?quarantine=true&lease=500ms", nil).NewLock("b")))
	for _, l := range []core.Lock{p.NewLock("a"), p.NewSemaphore("a", 2)} {
		_, err := core.WithTerms(l, core.Terms{Lease: 500 * time.Millisecond}).TryAcquire(testContext(t))
		requireReason(t, err, redis.Restarted)
	}
	short := open(t, server.URL()+"?quarantine=true&lease=500ms", nil)
	for _, l := range []core.Lock{short.NewLock("a"), short.NewSemaphore("a", 2)} {
		_, err = core.WithTerms(l, core.Terms{Lease: o.Lease}).TryAcquire(testContext(t))
		requireReason(t, err, redis.Restarted)
	}
	// The server may have forgotten that another process has imported the hold.
	_, err = p.NewLock("exported").(core.Importer).Import(testContext(t), exported)
	requireReason(t, err, redis.Restarted)
}

// Check reports whether a server may lose holds in a crash, and does not guess settings that
// it may not read.
func TestCheckReportsTheEffectOfACrash(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name       string
		cfg        testenv.RedisConfig
		quarantine bool
		crash      string
	}{
		{"nothing is kept", testenv.RedisConfig{}, false, "quarantine=true"},
		{"nothing is kept, in quarantine", testenv.RedisConfig{}, true, "without new locks"},
		{"the last second is forgotten", testenv.RedisConfig{Settings: map[string]string{"appendonly": "yes"}}, false, "quarantine=true"},
		{"a rewrite puts writes off", testenv.RedisConfig{Durable: true, Settings: map[string]string{"no-appendfsync-on-rewrite": "yes"}}, false, "quarantine=true"},
		{"all is kept", testenv.RedisConfig{Durable: true}, false, "forgets nothing"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			o := longTimeout()
			o.Lease, o.Claim, o.Quarantine = 5*time.Second, 5*time.Second, c.quarantine
			p := open(t, start(t, c.cfg).URL(), o)
			release(t, acquire(t, p.NewLock("a"))) // The quarantine is over by now.
			r, err := p.Check(testContext(t))
			require.NoError(t, err)
			require.Empty(t, r.Warnings, "a server with default settings is healthy")
			require.Contains(t, r.Facts["crash"], c.crash)
		})
	}
	server := start(t, testenv.RedisConfig{Durable: true})
	setUser(t, admin(t, server), append([]string{"locker", "on", ">pw"}, redis.ACL("", false)...))
	r, err := open(t, withUser(t, server.URL(), "locker", "pw"), longTimeout()).Check(testContext(t))
	require.NoError(t, err)
	require.Contains(t, r.Facts["crash"], "is not known", "the user may not call CONFIG GET")
}
