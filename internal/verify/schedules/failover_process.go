package schedules

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/record"
)

// A failoverProcess is a provider with its connections. It implements driver.Primary.
type failoverProcess struct {
	*failoverRun
	id       int
	ownPause time.Duration
	failover *driver.Failover
	provider core.Provider
	ctx      context.Context // of its actors
	stop     context.CancelFunc

	// Guarded by failoverRun.mu.
	network   *rand.Rand
	crashed   bool
	conns     []*failoverConn // for locks
	checkConn *failoverServer // with CheckReusesConn
	marker    string          // the last one that the process has read on the marker's own server
	learned   time.Time       // when marker changed
}

// A failoverConn is a connection for locks, which keeps its server. It is guarded by failoverRun.mu.
type failoverConn struct {
	server *failoverServer
	busy   bool
	closed bool
	lost   func(error) // ends the hold of the session, or is nil
}

// longestDelay is the longest time for which a message is in flight.
const longestDelay = 6 * time.Second

var errConnFailed = errclass.New(core.Unreachable, errReset, "")

// send runs do on a server, under failoverRun.mu: once, not at all or twice, and perhaps after send has returned.
func (p *failoverProcess) send(ctx context.Context, s *failoverServer, faultRate float64, do func() any) (any, error) {
	d := p.drawDelivery(faultRate)
	replies := make(chan any, 3)
	reply := func(after time.Duration, value any) { time.AfterFunc(after, func() { replies <- value }) }
	arrive := func(after time.Duration, answer bool) {
		time.AfterFunc(after, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			if s.down && s.resets {
				reply(d.back, errConnFailed)
			}
			if s.down {
				return
			}
			if result := do(); answer {
				reply(d.back, result)
			}
		})
	}
	if s != nil && !d.requestLost {
		arrive(d.outbound, !d.replyLost)
		if d.twice > 0 {
			arrive(d.outbound+d.twice, false)
		}
	}
	if d.reset > 0 {
		reply(d.reset, errConnFailed)
	}
	select {
	case result := <-replies:
		if err, failed := result.(error); failed {
			return nil, err
		}
		return result, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (p *failoverProcess) drawDelivery(faultRate float64) delivery {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.requests++
	r := p.network
	d := delivery{
		outbound:    between(r, 100*time.Microsecond, 3*time.Millisecond),
		back:        between(r, 100*time.Microsecond, 3*time.Millisecond),
		requestLost: p.crashed,
	}
	if p.healed || r.Float64() >= faultRate {
		return d
	}
	if r.IntN(2) == 0 {
		d.reset = between(r, time.Millisecond, time.Second)
	}
	switch delay := between(r, time.Millisecond, longestDelay); r.IntN(5) {
	case 0:
		d.requestLost = true
	case 1:
		d.replyLost = true
	case 2:
		d.outbound = delay
	case 3:
		d.back = delay
	default:
		d.twice = delay
	}
	return d
}

// dialCheck returns the server of a new connection for a check, or nil.
func (p *failoverProcess) dialCheck() *failoverServer {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.Defect != CheckReusesConn || p.checkConn == nil || p.checkConn.down {
		p.checkConn = p.resolve(p)
	}
	return p.checkConn
}

// Read implements driver.Primary.
func (p *failoverProcess) Read(ctx context.Context) (driver.Sighting, error) {
	s := p.dialCheck()
	reply, err := p.send(ctx, s, p.checkFaultRate, func() any {
		return driver.Sighting{Server: s.identity, Marker: s.marker(), Now: s.now()}
	})
	if err != nil {
		return driver.Sighting{}, err
	}
	seen := reply.(driver.Sighting)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.markers[seen.Marker].server != s {
		return seen, nil
	}
	if p.marker != seen.Marker {
		p.marker = seen.Marker
		p.learned = time.Now()
		p.notef("process %d reads the marker %s", p.id, seen.Marker)
	}
	if p.Defect == MarkerLooksOlder {
		seen.Now = seen.Now.Add(2 * time.Second)
	}
	return seen, nil
}

// Mark implements driver.Primary.
func (p *failoverProcess) Mark(ctx context.Context, seen driver.Sighting, marker string) error {
	s := p.dialCheck()
	_, err := p.send(ctx, s, 2*p.checkFaultRate, func() any {
		refused := p.Defect == MarkerWrittenOnce && seen.Marker != ""
		if s.identity == seen.Server && s.marker() == seen.Marker && !refused {
			s.write(markerRow, 0, []byte(marker))
			p.markers[marker] = markerOrigin{server: s, found: seen.Now, written: time.Now()}
		}
		return nil
	})
	return err
}

// LeaveOthers implements driver.Primary. A request that is in flight still gets its reply.
func (p *failoverProcess) LeaveOthers(server string) {
	if p.Defect != OthersNotLeft {
		p.closeConns(func(c *failoverConn) bool { return c.server.identity != server })
	}
}

// knewOfPause reports whether grants are paused, and the process has known that since before the given time.
func (p *failoverProcess) knewOfPause(since time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	m, ok := p.markers[p.marker]
	return ok && p.learned.Before(since) && m.server.now().Sub(m.found) < p.ownPause*999/1000
}

// takeConn returns an idle connection, or a new one.
func (p *failoverProcess) takeConn(ctx context.Context) (*failoverConn, error) {
	c, isNew := p.chooseConn()
	if !isNew {
		return c, nil
	}
	if _, err := p.send(ctx, c.server, p.faultRate, func() any { return nil }); err != nil {
		return nil, err
	}
	p.locked(func() { p.conns = append(p.conns, c) })
	if p.Defect != ConnectedNotCalled {
		p.failover.Connected(c.server.identity)
	}
	return c, nil
}

func (p *failoverProcess) chooseConn() (c *failoverConn, isNew bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	idle := slices.DeleteFunc(slices.Clone(p.conns), func(c *failoverConn) bool { return c.busy })
	if len(idle) > 0 {
		c = drawOne(p.network, idle...)
		if p.network.Float64() >= p.redialRate {
			c.busy = true
			return c, false
		}
		if len(idle) > 1 {
			p.conns = slices.DeleteFunc(p.conns, func(other *failoverConn) bool { return other == c })
		}
	}
	return &failoverConn{server: p.resolve(p), busy: true}, true
}

// closeConns closes the connections that match. A holder learns of that before its server does.
func (p *failoverProcess) closeConns(match func(*failoverConn) bool) {
	var holders []func(error)
	p.locked(func() {
		for _, c := range p.conns {
			if c.closed = match(c); !c.closed {
				continue
			}
			if c.lost != nil {
				holders = append(holders, c.lost)
			}
			if p.sessions && p.Defect != SessionLeftOpen {
				time.AfterFunc(time.Millisecond, func() { p.locked(func() { delete(c.server.locks, c) }) })
			}
		}
		p.conns = slices.DeleteFunc(p.conns, func(c *failoverConn) bool { return c.closed })
	})
	for _, lost := range holders {
		lost(errConnFailed)
	}
}

// sendOn sends a request on a connection, and closes the connection if that fails.
func (p *failoverProcess) sendOn(ctx context.Context, c *failoverConn, do func(*failoverServer) any) (any, error) {
	reply, err := p.send(ctx, c.server, p.faultRate, func() any { return do(c.server) })
	if err != nil {
		p.closeConns(func(other *failoverConn) bool { return other == c })
	}
	return reply, err
}

// request sends a request on any connection.
func (p *failoverProcess) request(ctx context.Context, do func(*failoverServer) any) (any, error) {
	c, err := p.takeConn(ctx)
	if err != nil {
		return nil, err
	}
	defer p.locked(func() { c.busy = false })
	return p.sendOn(ctx, c, do)
}

// open opens the provider.
func (p *failoverProcess) open(fifo bool) (err error) {
	if p.failover, err = driver.NewFailover(p.ownPause, p); err != nil {
		return fmt.Errorf("process %d: %w", p.id, err)
	}
	if p.sessions {
		p.provider, err = newSessionProvider(p)
		return err
	}
	p.provider, err = record.New(addressedStore{p}, &record.Options{
		Lease: p.lease, FIFO: fifo, Poll: 200 * time.Millisecond, Owner: core.Owner{Host: "process", PID: p.id},
	})
	return err
}

// An addressedStore is the record.Store of a process.
type addressedStore struct{ p *failoverProcess }

// Address implements record.Addressed.
func (a addressedStore) Address() (driver.Follower, *driver.Failover) { return nil, a.p.failover }

// Read implements record.Store.
func (a addressedStore) Read(ctx context.Context, key string) (record.Record, error) {
	reply, err := a.p.request(ctx, func(s *failoverServer) any {
		return record.Record{Version: s.rows[key].Version, Value: slices.Clone(s.rows[key].Value), Now: s.now()}
	})
	r, _ := reply.(record.Record)
	return r, err
}

// Swap implements record.Store.
func (a addressedStore) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	return a.SwapFree(ctx, key, old, next, 0)
}

// GuessFree implements record.FreeSwapper.
func (a addressedStore) GuessFree() bool { return !a.p.terse }

// SwapFree implements record.FreeSwapper.
func (a addressedStore) SwapFree(ctx context.Context, key string, old, next record.Record, upTo uint64) (record.Record, bool, error) {
	reply, err := a.p.request(ctx, func(s *failoverServer) any {
		row := s.rows[key]
		free := upTo != 0 && len(row.Value) == 0 && row.Version <= upTo
		if row.Version != old.Version && !free {
			return nil
		}
		s.write(key, next.Version, next.Value)
		if a.p.terse {
			return record.Record{}
		}
		return record.Record{Now: s.now()}
	})
	r, done := reply.(record.Record)
	return r, done, err
}
