package driver

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/internal/lease"
)

const testPause = 20 * time.Second

// trustedCheck is how much of trustFor a provider relies on.
const trustedCheck = trustFor - trustFor/100 - 2*time.Millisecond

// A fakePrimary is an address, and the server behind it.
type fakePrimary struct {
	fakeBackend

	state  sync.Mutex
	server string
	marker string
	offset time.Duration // of the server's clock
	delay  time.Duration // of the reply to a read
	err    error         // of every read
	reads  []time.Time   // when each began
	marks  int
	left   []string         // the arguments of LeaveOthers
	events []core.EventType // about the pause
}

// settledPrimary returns a server whose pause is long over.
func settledPrimary() *fakePrimary {
	return &fakePrimary{server: "a", marker: marker{"old", time.Now().Add(-time.Hour).UnixMicro(), "a"}.String()}
}

func (p *fakePrimary) with(f func()) {
	p.state.Lock()
	defer p.state.Unlock()
	f()
}

func (p *fakePrimary) Read(ctx context.Context) (seen Sighting, err error) {
	var delay time.Duration
	p.with(func() {
		p.reads = append(p.reads, time.Now())
		seen = Sighting{p.server, p.marker, time.Now().Add(p.offset)}
		delay = p.delay
		err = p.err
	})
	return seen, errors.Join(err, Sleep(ctx, delay))
}

func (p *fakePrimary) Mark(_ context.Context, seen Sighting, marker string) error {
	p.with(func() {
		if seen.Server == p.server && seen.Marker == p.marker {
			p.marker = marker
			p.marks++
		}
	})
	return nil
}

func (p *fakePrimary) LeaveOthers(server string) { p.with(func() { p.left = append(p.left, server) }) }

func (p *fakePrimary) Observe(_ context.Context, e core.Event) {
	if e.Type == core.EventDegraded || e.Type == core.EventRecovered {
		p.with(func() { p.events = append(p.events, e.Type) })
	}
}

func (p *fakePrimary) readCount() (n int) {
	synctest.Wait()
	p.with(func() { n = len(p.reads) })
	return n
}

func (p *fakePrimary) open(t *testing.T) *Engine { return p.openAt(t, lease.System()) }

func (p *fakePrimary) openAt(t *testing.T, clock lease.Clock) *Engine {
	t.Helper()
	f, err := NewFailover(testPause, p)
	if err != nil {
		t.Fatal(err)
	}
	return p.engineAt(t, clock, func(c *Config) {
		c.Failover = f
		c.Observer = p
		c.Lease = p.lease()
	})
}

func wantSame[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("%s: %v, want %v", what, got, want)
	}
}

func wantPaused(t *testing.T, err error) {
	t.Helper()
	if e := core.Explain(err); e.Class != core.NotReady || e.Option != failoverOption || errors.Is(err, core.ErrNotAcquired) {
		t.Fatalf("the error is %v, want that of the pause", err)
	}
}

func TestThePauseHasLimits(t *testing.T) {
	for pause, valid := range map[time.Duration]bool{-1: false, 0: true, 11*time.Second - 1: false, 11 * time.Second: true, time.Hour: true, time.Hour + 1: false} {
		f, err := NewFailover(pause, nil)
		wantSame(t, fmt.Sprint("invalid ", pause), errors.Is(err, core.ErrInvalid), !valid)
		wantSame(t, fmt.Sprint("on ", pause), f != nil, valid && pause > 0)
	}
}

func TestAllProcessesShareOnePause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakePrimary{server: "a", offset: -time.Hour}
		start := time.Now()
		first := p.open(t)
		_, err := core.Within(p.lock(first, "x"), 5*time.Second).Acquire(t.Context())
		wantPaused(t, err)
		first.Close()
		_, err = p.lock(p.open(t), "x").TryAcquire(t.Context())
		wantSame(t, "the try", err, nil)
		wantSame(t, "its end", time.Since(start), testPause)
		acquire(t, p.lock(p.open(t), "y"))
		wantSame(t, "the end of a later acquire", time.Since(start), testPause)
		wantSame(t, "markers", p.marks, 1)
		wantSame(t, "events", fmt.Sprint(p.events), fmt.Sprint([]core.EventType{core.EventDegraded, core.EventDegraded, core.EventRecovered}))
	})
}

func TestOnlyAProviderInUseChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		e := p.open(t)
		wantSame(t, "Verify", e.cfg.Failover.Verify(t.Context()), nil)
		for range 100 {
			wantSame(t, "release", acquire(t, p.lock(e, "x")).Release(t.Context()), nil)
			time.Sleep(time.Millisecond)
		}
		time.Sleep(time.Hour)
		wantSame(t, "checks of a short run", p.readCount(), 1)
		wantSame(t, "holding before", e.cfg.Failover.Holding(), false)
		h := acquire(t, p.lock(e, "x"))
		wantSame(t, "holding", e.cfg.Failover.Holding(), true)
		wantSame(t, "checks after idleness", p.readCount(), 2)
		time.Sleep(5 * time.Minute)
		if n := p.readCount() - 2; n < 100 || n > 112 || h.Err() != nil {
			t.Fatalf("%d checks in five minutes; the hold: %v", n, h.Err())
		}
	})
}

func TestShortHoldsNeverWaitForACheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		p.delay = 100 * time.Millisecond
		l := p.lock(p.open(t), "x")
		start := time.Now()
		for range 60 {
			wantSame(t, "release", acquire(t, l).Release(t.Context()), nil)
			time.Sleep(time.Second)
		}
		wantSame(t, "all waits", time.Since(start)-time.Minute, p.delay)
	})
}

func TestTrustCountsFromBeforeTheCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		p.delay = time.Second
		start := time.Now()
		h := acquire(t, p.lock(p.open(t), "x"))
		p.with(func() { p.err = errDown })
		wantSame(t, "the loss", lostAfter(t, h, start), trustedCheck)
		wantSame(t, "it names the cause", errors.Is(h.Err(), errDown) && strings.Contains(h.Err().Error(), errDown.Error()), true)
	})
}

func TestAHoldOutlastsFiveSecondsWithoutNewConnections(t *testing.T) {
	for begin := time.Duration(0); begin < checkInterval; begin += 100 * time.Millisecond {
		for _, delay := range []time.Duration{0, time.Hour} {
			synctest.Test(t, func(t *testing.T) {
				p := settledPrimary()
				h := acquire(t, p.lock(p.open(t), "x"))
				time.Sleep(begin)
				p.with(func() { p.delay = delay })
				p.with(func() { p.err = errDown })
				time.Sleep(5 * time.Second)
				p.with(func() { p.err = nil })
				p.with(func() { p.delay = 0 })
				time.Sleep(time.Minute)
				wantSame(t, "the hold", h.Err(), nil)
			})
		}
	}
}

// A slowLeaver needs a second to leave a server.
type slowLeaver struct{ *fakePrimary }

func (p slowLeaver) LeaveOthers(server string) {
	time.Sleep(time.Second)
	p.fakePrimary.LeaveOthers(server)
}

func TestALostHoldIsReleasedOnTheNewPrimary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		releasedAt := make(chan string, 1)
		p.onRelease = func(context.Context) error {
			p.with(func() { releasedAt <- p.left[len(p.left)-1] })
			return nil
		}
		e := p.open(t)
		e.cfg.Failover.primary = slowLeaver{p}
		h := acquire(t, p.lock(e, "x"))
		p.with(func() { p.server = "b" })
		wantSame(t, "lost before that", lostAfter(t, h, time.Now()) <= checkInterval-time.Second, true)
		e.Close()
		wantSame(t, "the server", <-releasedAt, "b")
	})
}

func TestOneRefusalStopsAcquiresForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		e := p.open(t)
		h := acquire(t, p.lock(e, "x"))
		p.with(func() { p.err = errclass.RefuseFailover("a pooler", "") })
		time.Sleep(checkInterval + time.Second)
		p.with(func() { p.err = nil })
		_, err := p.lock(e, "y").Acquire(t.Context())
		wantSame(t, "refused", errors.Is(err, errors.ErrUnsupported), true)
		time.Sleep(refusalMemory)
		acquire(t, p.lock(e, "y"))
		wantSame(t, "the hold", h.Err(), nil)
	})
}

func TestASuspendedMachineKnowsThatItsEpochHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		p.duration = time.Hour
		var slept atomic.Int64
		e := p.openAt(t, lease.Clock{Now: time.Now, Wall: func() time.Time { return time.Now().Add(time.Duration(slept.Load())) }})
		asked := acquire(t, p.lock(e, "x"))
		watched := acquire(t, p.lock(e, "y"))
		synctest.Wait()
		slept.Store(int64(trustFor))
		wantSame(t, "lost at once", errors.Is(asked.Err(), core.ErrLost), true)
		wantSame(t, "Done by the next check", lostAfter(t, watched, time.Now()) <= checkInterval, true)
	})
}

func TestWhatEndsAnEpoch(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*fakePrimary, *Failover)
		cause  error
		within time.Duration
	}{
		"another server": {func(p *fakePrimary, _ *Failover) { p.with(func() { p.server = "b" }) }, errOtherServer, checkInterval},
		"no marker":      {func(p *fakePrimary, _ *Failover) { p.with(func() { p.marker = "" }) }, errOtherMarker, checkInterval},
		"a connection": {func(p *fakePrimary, f *Failover) {
			p.with(func() { p.server = "b" })
			f.Connected("b")
		}, errOtherServer, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := settledPrimary()
				e := p.open(t)
				h := acquire(t, p.lock(e, "x"))
				e.cfg.Failover.Connected("a")
				time.Sleep(time.Second)
				wantSame(t, "the hold before", h.Err(), nil)
				c.change(p, e.cfg.Failover)
				wantSame(t, "lost in time", lostAfter(t, h, time.Now()) <= c.within, true)
				wantSame(t, "the cause", errors.Is(h.Err(), c.cause), true)
				lost := time.Now()
				acquire(t, p.lock(e, "x"))
				wantSame(t, "the pause", time.Since(lost).Round(time.Millisecond), testPause)
				wantSame(t, "servers kept", slices.Equal(slices.Compact(p.left), slices.Compact([]string{"a", p.server})), true)
			})
		})
	}
}

// The server may grant or refuse an attempt that began before the failover. Neither counts.
func TestAReplyFromAnotherEpochDoesNotCount(t *testing.T) {
	for _, reply := range []error{nil, core.ErrNotAcquired} {
		synctest.Test(t, func(t *testing.T) {
			p := settledPrimary()
			e := p.open(t)
			var once sync.Once
			p.onClaim = func(context.Context) (err error) {
				once.Do(func() {
					p.with(func() { p.server = "b" })
					e.cfg.Failover.Connected("b")
					err = reply
				})
				return err
			}
			start := time.Now()
			_, err := p.lock(e, "x").TryAcquire(t.Context())
			wantSame(t, "the try", err, nil)
			wantSame(t, "after the pause", time.Since(start) >= testPause, true)
		})
	}
}

func TestAWaitThatEndsInThePauseNamesNoHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		acquire(t, p.lock(p.engine(t, nil), "x")).Done()
		l := p.lock(p.open(t), "x")
		errs := make(chan error)
		for _, limit := range []int{10, 8, 12, 60} {
			go func() {
				_, err := core.Within(l, time.Duration(limit)*time.Second).Acquire(t.Context())
				errs <- err
			}()
			synctest.Wait()
		}
		p.with(func() { p.server = "b" })
		for range 3 {
			wantPaused(t, <-errs)
		}
		wantSame(t, "held after the pause", errors.Is(<-errs, core.ErrNotAcquired), true)
	})
}

func TestAcquiresWhileChecksFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		e := p.open(t)
		l := p.lock(e, "x")
		p.err = errclass.New(core.Denied, errDown, "")
		wantSame(t, "Verify reports a mistake", core.IsMistake(e.cfg.Failover.Verify(t.Context())), true)
		_, err := l.Acquire(t.Context())
		wantSame(t, "a mistake ends the first contact", core.IsMistake(err), true)

		p.with(func() { p.err = errclass.New(core.Unreachable, errDown, "") })
		_, err = l.TryAcquire(t.Context())
		wantSame(t, "a try", core.Explain(err).Class, core.Unreachable)
		wantSame(t, "Verify in an outage", e.cfg.Failover.Verify(t.Context()), nil)

		time.AfterFunc(time.Minute, func() { p.with(func() { p.err = nil }) })
		acquire(t, l)
		if n := p.readCount(); n < 30 || n > 70 {
			t.Fatalf("%d checks in an outage of a minute", n)
		}
	})
}

func TestATryGivesUpOnAnAddressThatKeepsMoving(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakePrimary{server: "a"}
		for i := range 10 {
			defer time.AfterFunc(time.Duration(i+1)*10*time.Second, func() { p.with(func() { p.server += "x" }) }).Stop()
		}
		_, err := p.lock(p.open(t), "x").TryAcquire(t.Context())
		wantPaused(t, err)
	})
}

func TestAClockThatIsSetBackCostsOnePauseAndNoHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := settledPrimary()
		h := acquire(t, p.lock(p.open(t), "x"))
		p.with(func() { p.offset = -24 * time.Hour })
		time.Sleep(checkInterval + testPause)
		start := time.Now()
		acquire(t, p.lock(p.open(t), "y"))
		wantSame(t, "the wait of a new process", time.Since(start), 0)
		wantSame(t, "the hold", h.Err(), nil)
	})
}

func TestVerifyAndCheckOnlyRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakePrimary{server: "a"}
		e := p.open(t)
		wantSame(t, "Verify", e.cfg.Failover.Verify(t.Context()), nil)
		for _, stored := range []string{"", marker{"replicated", 1, "former"}.String()} {
			p.with(func() { p.marker = stored })
			var r core.Report
			paused, err := e.cfg.Failover.Check(t.Context(), &r)
			wantSame(t, "Check", err, nil)
			wantSame(t, "paused", paused, true)
			wantSame(t, "warnings", len(r.Warnings), 0)
			wantSame(t, "the fact", r.Facts["grants"], "begin 20s after the first acquire on this server")
		}
		time.Sleep(testPause)
		wantSame(t, "markers written", p.marks, 0)
		wantSame(t, "the check of an acquire", checkNow(t, e), nil)
		for _, want := range []bool{true, false} {
			var r core.Report
			paused, err := e.cfg.Failover.Check(t.Context(), &r)
			wantSame(t, "Check", err, nil)
			wantSame(t, "paused", paused, want)
			wantSame(t, "warned", len(r.Warnings) > 0, want)
			time.Sleep(testPause)
		}
		e.Close()
		_, err := e.cfg.Failover.Check(t.Context(), new(core.Report))
		wantSame(t, "Check after Close", err, core.ErrClosed)
	})
}

func TestCloseEndsAWaitForThePause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakePrimary{server: "a"}
		e := p.open(t)
		start := time.Now()
		time.AfterFunc(time.Second, func() { e.Close() })
		_, err := p.lock(e, "x").Acquire(t.Context())
		wantSame(t, "closed", errors.Is(err, core.ErrClosed), true)
		wantSame(t, "the wait", time.Since(start), time.Second)
	})
}

func TestTheFormatOfTheMarker(t *testing.T) {
	const text = `1 abc 1700000000000000 "a b"`
	m, stored := markerFor(Sighting{"a b", text + " later fields", time.UnixMicro(1700000000000007)})
	wantSame(t, "stored", stored, true)
	wantSame(t, "the text", m.String(), text)
	wantSame(t, "the age", m.age(time.UnixMicro(1700000000000007)), 7*time.Microsecond)
}

// Whatever a server has, one write makes its marker valid, and a marker that had to be written is new.
func FuzzMarker(f *testing.F) {
	for _, text := range []string{"", "1", `1 x 5 "a"`, `1 x 5 "b"`, `2 x 5 "a"`, `1 x 9223372036854775807 "a"`, "\xff"} {
		f.Add("a", text)
	}
	f.Fuzz(func(t *testing.T, server, text string) {
		now := time.UnixMicro(1700000000000000)
		m, stored := markerFor(Sighting{server, text, now})
		wantSame(t, "stored or new", stored || m.age(now) == 0, true)
		again, stored := markerFor(Sighting{server, m.String(), now})
		wantSame(t, "stored", stored, true)
		wantSame(t, "the marker", again, m)
	})
}
