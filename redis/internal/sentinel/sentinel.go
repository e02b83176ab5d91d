// Package sentinel finds the master that sentinels name, and connects to it.
//
// The driver has a client for that, which believes one sentinel. In a planned failover the
// old master takes writes for some ten seconds more, and the sentinels learn of the new one
// up to some seconds apart; so for that time two programs may use two masters, and both get
// the same lock. A Watch follows all sentinels. The one that executes the failover
// says so as soon as it has seen the new master, and all programs move within moments.
//
// Each sentinel is a source, which keeps its latest reply. After each reply, choose finds
// the master from all of them; its comment has the rule.
package sentinel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A Config says what to watch.
type Config struct {
	Master   string          // its name
	Addrs    []string        // of some sentinels; they know the others
	Sentinel goredis.Options // of the connections to sentinels, with a Dialer and without an address
	Dial     DialFunc        // connects to a server

	// Moved is called each time another server has become the master. It must not wait for
	// anything.
	Moved func()

	// Refused is called with an error when a sentinel refuses SUBSCRIBE and none did before,
	// and with nil when none does any more.
	Refused func(error)
}

// A Watch knows who is master. It closes the connections that it has made to a former one.
type Watch struct {
	cfg   Config
	ctx   context.Context // ends with Close
	quit  context.CancelFunc
	work  sync.WaitGroup
	round atomic.Uint64 // grows when Dial wants new replies

	reporting sync.Mutex // orders the calls of cfg.Refused; taken before mu
	refused   bool       // the last call of cfg.Refused had an error

	mu      sync.Mutex
	sources map[string]*source
	master  choice
	runID   string          // of the master's process, or "" if no sentinel has reported it
	conns   *wire.ConnGroup // to the master
	changed chan struct{}   // closed and replaced when a query has ended
}

const (
	// reportLifetime is how long the reply of a sentinel still counts when it cannot be
	// reached. It may be the only one that knows of a failover, and the others need up to
	// two seconds to learn of that.
	reportLifetime = 10 * time.Second

	// dialWait is how long Dial waits for new replies when it knows a master.
	dialWait = 100 * time.Millisecond
)

// New returns a Watch that does nothing until it is asked for a connection.
func New(cfg Config) *Watch {
	w := &Watch{cfg: cfg, sources: make(map[string]*source), conns: new(wire.ConnGroup), changed: make(chan struct{})}
	w.ctx, w.quit = context.WithCancel(context.Background())
	return w
}

// Close stops the Watch and waits for its goroutines, but not for any sentinel. It leaves the
// connections to the master open.
func (w *Watch) Close() error {
	w.mu.Lock()
	w.quit() // No source is started from now on.
	w.mu.Unlock()
	w.work.Wait()
	return nil
}

// Dial connects to the master, or to the last one if no sentinel replies. Verify must then
// accept the connection. The signature is that of the driver's dialer, whose address Dial
// ignores.
func (w *Watch) Dial(ctx context.Context, network, _ string) (net.Conn, error) {
	for {
		if err := w.refresh(ctx); err != nil {
			return nil, &net.OpError{Op: "dial", Net: network, Err: err}
		}
		w.mu.Lock()
		addr := w.master.addr
		conns := w.conns
		w.mu.Unlock()
		c, err := w.cfg.Dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		if c, err := conns.Add(c); err == nil { // Otherwise the master has changed meanwhile.
			return c, nil
		}
	}
}

// DialConfirmed connects to the master that more than half of the given sentinels name, in queries that begin
// after the call. Two majorities share a sentinel, and a sentinel that keeps its configuration file never goes back
// to a former master. So once a call has reached a new master, no later call reaches the old one, as driver.Failover requires.
func (w *Watch) DialConfirmed(ctx context.Context, network, _ string) (net.Conn, error) {
	addr, err := w.confirmMaster(ctx)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	return w.cfg.Dial(ctx, network, addr)
}

// Verify checks a new connection after its login, as the driver's OnConnect.
//
// While no sentinel names the master, its address may lead to a server that has been
// restarted, and was replaced meanwhile, or to another one. So it must be the process that
// the sentinels named last. Then the new connection is as safe as one that had stayed open.
func (w *Watch) Verify(ctx context.Context, c *goredis.Conn) error {
	w.mu.Lock()
	runID := w.runID
	named := w.masterIsNamed()
	w.mu.Unlock()
	if named {
		return nil
	}
	info, err := c.Info(ctx, "server").Result()
	why := "the server at its last address is not known to be the same process"
	switch {
	case err != nil:
		why = "INFO failed at its last address: " + err.Error()
	case runID != "" && strings.Contains(info, "run_id:"+runID):
		return nil
	}
	// The error of a dial tells the caller that no request was sent. It is wrapped because the driver unwraps it once.
	return fmt.Errorf("%w", &net.OpError{Op: "dial", Net: "tcp", Err: fmt.Errorf("no sentinel names the master %q, and %s", w.cfg.Master, why)})
}

// masterIsNamed reports whether some sentinel has named the current master lately. The caller holds w.mu.
func (w *Watch) masterIsNamed() bool {
	for _, s := range w.sources {
		namesMaster := s.err == nil && s.report != nil && s.report.addr == w.master.addr
		if namesMaster && time.Since(s.reportedAt) < 2*pollInterval {
			return true
		}
	}
	return false
}

// refresh asks the configured sentinels now. It returns when most of them have named the master, when all
// queries have ended, or when a master has been known for dialWait. It fails if none is known.
func (w *Watch) refresh(ctx context.Context) error {
	round := w.startRound()
	var waitedEnough <-chan time.Time
	for {
		p := w.progress(round)
		over := p.allEnded() || ctx.Err() != nil
		known := p.master != ""
		switch {
		case w.ctx.Err() != nil:
			return goredis.ErrClosed
		case p.confirmed(), known && p.allEnded():
			return nil
		case over:
			return w.noMasterError(ctx, p)
		}
		if known && waitedEnough == nil {
			waitedEnough = time.After(dialWait)
		}
		select {
		case <-waitedEnough:
			return nil
		case <-p.changed:
		case <-ctx.Done():
		case <-w.ctx.Done():
		}
	}
}

// confirmMaster asks the configured sentinels now, and returns the master once most of them have named it.
func (w *Watch) confirmMaster(ctx context.Context) (master string, err error) {
	round := w.startRound()
	for {
		p := w.progress(round)
		over := p.allEnded() || ctx.Err() != nil
		switch {
		case w.ctx.Err() != nil:
			return "", goredis.ErrClosed
		case p.confirmed():
			return p.master, nil
		case over && p.master != "":
			return "", fmt.Errorf("only %d of %d sentinels confirm the master %q", p.agreed, p.asked, w.cfg.Master)
		case over:
			return "", w.noMasterError(ctx, p)
		}
		select {
		case <-p.changed:
		case <-ctx.Done():
		case <-w.ctx.Done():
		}
	}
}

func (w *Watch) noMasterError(ctx context.Context, p roundProgress) error {
	return fmt.Errorf("no sentinel names the master %q: %w", w.cfg.Master, errors.Join(append(p.errs, ctx.Err())...))
}

// startRound starts a query to each configured sentinel, and returns the number of this round of queries.
func (w *Watch) startRound() uint64 {
	round := w.round.Add(1)
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, addr := range w.cfg.Addrs {
		if s := w.sources[addr]; s != nil {
			s.askNow()
		} else if w.ctx.Err() == nil {
			w.sources[addr] = startSource(w, addr, fromConfig)
		}
	}
	return round
}

// A roundProgress says how far a round of queries to the configured sentinels has got.
type roundProgress struct {
	master  string          // the address of the current master, or ""
	asked   int             // sentinels
	ended   int             // those whose query has ended
	agreed  int             // those among them that have named the current master
	errs    []error         // of the latest query to each sentinel
	changed <-chan struct{} // closed when another query has ended
}

func (p roundProgress) allEnded() bool { return p.ended == p.asked }

// confirmed reports whether most of the sentinels have named the master.
func (p roundProgress) confirmed() bool { return p.master != "" && p.agreed > p.asked/2 }

// progress counts the configured sentinels by the results of their queries in that round or a later one.
func (w *Watch) progress(round uint64) roundProgress {
	w.mu.Lock()
	defer w.mu.Unlock()
	p := roundProgress{master: w.master.addr, changed: w.changed}
	for _, s := range w.sources {
		if !s.configured {
			continue
		}
		p.asked++
		p.errs = append(p.errs, s.err)
		if s.round < round {
			continue
		}
		p.ended++
		if s.err == nil && s.report.choice == w.master {
			p.agreed++
		}
	}
	return p
}

// record stores the result of a query to a sentinel, chooses the master again, and wakes the dials that wait.
// After a failover it closes the connections to the former master.
func (w *Watch) record(s *source, round uint64, reply *report, err error) {
	w.mu.Lock()
	if s.ctx.Err() != nil { // The sentinel is forgotten, or the Watch is closed.
		w.mu.Unlock()
		return
	}
	s.storeResult(round, reply, err)
	former := w.master.addr
	formerConns := w.conns
	if err == nil { // Silence alone changes nothing, in whatever order the sentinels fall silent.
		w.updateMaster(reply)
		w.discover()
	}
	moved := former != "" && w.master.addr != former
	close(w.changed)
	w.changed = make(chan struct{})
	w.mu.Unlock()
	if moved {
		formerConns.Close() // This may take time.
		w.cfg.Moved()
	}
}

// updateMaster chooses the master from all reports, of which latest has just arrived. The caller holds w.mu.
func (w *Watch) updateMaster(latest *report) {
	former := w.master.addr
	given, discovered := w.reports()
	w.master = choose(w.master, given, discovered)
	if w.master.addr != former {
		w.runID = ""
		w.conns = new(wire.ConnGroup)
	}
	if latest.addr == w.master.addr {
		w.runID = cmp.Or(latest.runID, w.runID)
	}
}

// reports returns the arguments of choose. The caller holds w.mu.
func (w *Watch) reports() (given, discovered []*report) {
	for _, s := range w.sources {
		if s.configured {
			given = append(given, s.report)
		} else if s.report != nil {
			discovered = append(discovered, s.report)
		}
	}
	return given, discovered
}

// discover updates the set of sentinels that the Watch follows. The members are those that monitor the master,
// and the peers that they list. New members are added, and other sentinels are dropped unless they are
// configured. If no member is known, nobody can tell which sentinels have left, so none is dropped. The caller
// holds w.mu.
func (w *Watch) discover() {
	members := make(map[string]bool)
	for _, s := range w.sources {
		if s.report != nil && s.report.monitors(w.master.addr) {
			members[s.addr] = true
			for _, peer := range s.report.peers {
				members[peer] = true
			}
		}
	}
	for addr := range members {
		if w.sources[addr] == nil {
			w.sources[addr] = startSource(w, addr, fromDiscovery)
		}
	}
	for addr, s := range w.sources {
		if !s.configured && !members[addr] && len(members) > 0 {
			s.stop()
			delete(w.sources, addr)
		}
	}
}

// recordRefusal notes a sentinel's reply to SUBSCRIBE, which is nil if it has accepted. It calls
// cfg.Refused when the first sentinel refuses, and when the last one has stopped refusing.
func (w *Watch) recordRefusal(s *source, reply error) {
	w.reporting.Lock()
	defer w.reporting.Unlock()
	w.mu.Lock()
	s.refusal = reply
	var refusal error
	for _, s := range w.sources {
		if s.refusal != nil {
			refusal = s.subscribeError(s.refusal)
		}
	}
	w.mu.Unlock()
	if refused := refusal != nil; refused != w.refused {
		w.refused = refused
		w.cfg.Refused(refusal)
	}
}
