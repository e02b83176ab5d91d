package redlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/server"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// Check implements redis.RedLock.Check. It checks each server, their number and their clocks, and then tries a
// lock. Servers that are down or in quarantine cause only warnings, as long as a majority replies.
func Check(ctx context.Context, l *RedLock) (*core.Report, error) {
	if l.engine.Context().Err() != nil {
		return nil, core.ErrClosed
	}
	found := make([]serverCheck, len(l.peers))
	var all sync.WaitGroup
	for i, p := range l.peers {
		all.Go(func() { found[i].err = found[i].run(ctx, p) })
	}
	all.Wait()
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	var r server.HealthCheck
	errs := mergeChecks(&r, l, found)
	n := len(l.peers)
	if r.Servers < l.quorum {
		return nil, l.explain(NoMajority, "", errors.Join(errs...))
	}
	if r.Servers < n {
		r.Warnf("%d of %d servers are up, and %d are needed: bring the others back before one more fails", r.Servers, n, l.quorum)
	}
	if n%2 == 0 {
		r.Warnf("%d servers survive no more failures than %d would; name an odd number", n, n-1)
	}
	clocks := checkClocks(&r, found, l.opts.Lease)
	if err := driver.CheckLocking(ctx, checkLocks{l}); errors.Is(err, errQuarantine) {
		r.Warnf("%v", err)
	} else if err != nil {
		return nil, err
	}
	r.Facts = map[string]string{
		"version": cmp.Or(r.Version, "unknown"),
		"mode":    "redlock",
		"servers": fmt.Sprintf("%d of %d are up", r.Servers, n),
		"clocks":  clocks,
		"jobs":    r.JobsFact(),
	}
	return &r.Report, nil
}

// mergeChecks adds the findings of each server to r, and returns the errors of those that could not be checked.
func mergeChecks(r *server.HealthCheck, l *RedLock, found []serverCheck) (errs []error) {
	for i, f := range found {
		addr := l.peers[i].addr
		if f.err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", addr, l.explain.Diagnose(f.err)))
			r.Warnf("%s: %v", addr, l.explain.Diagnose(f.err))
			continue
		}
		r.Servers++
		r.Forgets = r.Forgets || f.Forgets
		r.Version = cmp.Or(r.Version, f.Version)
		for _, w := range f.Warnings {
			r.Warnf("%s: %s", addr, w)
		}
	}
	return errs
}

// checkClocks describes how far the servers' clocks are apart, and adds a warning to r if that is too far.
func checkClocks(r *server.HealthCheck, found []serverCheck, lease time.Duration) string {
	apart := skew(found).Truncate(time.Millisecond)
	if apart <= 0 {
		return "agree, as far as that can be measured"
	}
	if apart > lease/4 {
		r.Warnf("the clocks of two servers differ by %v, more than a quarter of the lease of %v: have them set by NTP, or tokens may not grow after a register was lost", apart, lease)
	}
	return fmt.Sprintf("differ by at least %v", apart)
}

// checkLocks makes locks whose keys are in the namespace, also with raw names.
type checkLocks struct{ *RedLock }

// NewLock implements core.LockProvider.
func (l checkLocks) NewLock(name string) core.Lock {
	return l.RedLock.NewLock(l.peers[0].provider.CheckName(name))
}

// A serverCheck is what one server reports about itself.
type serverCheck struct {
	server.HealthCheck
	offset time.Duration // its clock less that of this process
	rtt    time.Duration // of the request that measured the offset; it bounds the error
	err    error
}

// run checks the settings, the clock and the quarantine of one server.
func (sc *serverCheck) run(ctx context.Context, p *peer) error {
	ctx, cancel := context.WithTimeout(ctx, p.redlock.opts.Timeout)
	defer cancel()
	client, _ := p.provider.Servers.Client.(*goredis.Client) // newPeer accepts no other client type.
	// The first request may have to dial, so it is not used to measure the clock.
	if err := sc.CheckServer(ctx, p.provider, client); err != nil {
		return err
	}
	if err := sc.measureClock(ctx, p, client); err != nil {
		return err
	}
	if err := sc.checkQuarantine(ctx, p); err != nil {
		return err
	}
	if sc.Version == "" { // INFO is not available, so a restart would go unnoticed.
		return sc.checkPersistence(ctx, p.provider.Servers, client)
	}
	return nil
}

// measureClock sets the offset of the server's clock. If the server refuses TIME, a script reports
// the time, to the millisecond.
func (sc *serverCheck) measureClock(ctx context.Context, p *peer, client *goredis.Client) error {
	sent := time.Now()
	call, err := p.provider.Servers.Command(ctx, client, "time")
	serverTime := time.Unix(call.Reply().Int(0), call.Reply().Int(1)*1000) // seconds and microseconds
	if wire.IsServerError(err) {
		sent = time.Now().Add(-time.Millisecond) // Allow for the rounding of the script's time.
		call = readyCall(p)
		err = p.provider.Servers.Call(ctx, call)
		if err == nil {
			serverTime = time.UnixMilli(server.ParseAcquireReply(call).Now)
		}
	}
	sc.rtt = time.Since(sent)
	sc.offset = serverTime.Sub(sent.Add(sc.rtt / 2)) // Assume that the server read its clock halfway.
	return err
}

// readyCall returns the call that asks a server whether it votes.
func readyCall(p *peer) *wire.Call {
	guard := p.redlock.guardKey()
	scratch := script.ScratchKey(guard)
	return p.provider.Servers.Script(p.ready, []string{scratch, scratch, scratch, scratch, guard}, p.proposedName)
}

// checkQuarantine warns of a server that gives no vote yet. The other servers may be a majority,
// but not if one more fails.
func (sc *serverCheck) checkQuarantine(ctx context.Context, p *peer) error {
	call := readyCall(p)
	if err := p.provider.Servers.Call(ctx, call); err != nil {
		return err
	}
	if reply := server.ParseAcquireReply(call); reply.Status == server.ReplyQuarantined {
		p.markNotVoting(reply.Left)
		// After that, each hold gets its vote with the second renewal at the latest.
		safe := reply.Left + 2*p.redlock.opts.Lease/3
		sc.Warnf("it gives no vote for %v, because it is new or was started again; stop no other server for %v", reply.Left, safe.Round(time.Millisecond))
	}
	return nil
}

// checkPersistence warns if a crash could make the server forget votes unnoticed. It is called only if INFO,
// which reveals every restart, is not available. The only sign of a restart is then that the guard key is
// missing. But a server that loads its data from disk has that key, even if its latest votes were not saved.
func (sc *serverCheck) checkPersistence(ctx context.Context, all *wire.Deployment, c *goredis.Client) error {
	set := make(map[string]string)
	for _, name := range []string{"appendonly", "appendfsync", "no-appendfsync-on-rewrite", "save"} {
		got, err := server.ConfigGet(ctx, all, c, name)
		switch {
		case goredis.IsPermissionError(err):
			sc.Warnf("without INFO it is not noticed that the server was started again and has forgotten votes, and then two may hold one lock; grant +info")
			return nil
		case err != nil && wire.IsServerError(err):
			sc.Warnf("neither INFO nor CONFIG GET is served, so it is not known whether the server forgets votes in a crash: it must keep nothing on disk, or have appendonly yes and appendfsync always")
			return nil
		case err != nil:
			return err
		}
		set[name] = got
	}
	switch {
	case set["appendonly"] == "yes" && set["appendfsync"] != "always":
		sc.Warnf("appendfsync is %s: without INFO it is not noticed that a server that has crashed lacks its last votes; grant +info", set["appendfsync"])
	case set["appendonly"] == "yes" && set["no-appendfsync-on-rewrite"] == "yes":
		sc.Warnf("no-appendfsync-on-rewrite is yes: without INFO it is not noticed that a server that has crashed lacks its last votes; grant +info")
	case set["appendonly"] != "yes":
		sc.Warnf("without INFO it is not noticed that a server that has loaded an old snapshot lacks its last votes; grant +info")
	}
	return nil
}

// skew returns a lower bound of the greatest difference between two clocks.
func skew(all []serverCheck) time.Duration {
	var most time.Duration
	for _, a := range all {
		for _, b := range all {
			if a.err == nil && b.err == nil {
				most = max(most, a.offset-b.offset-(a.rtt+b.rtt)/2)
			}
		}
	}
	return most
}
