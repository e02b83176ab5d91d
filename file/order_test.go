package file

import (
	"cmp"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/file/internal/lockdir"
	"github.com/distlock/distlock-go/file/internal/lockfile"
	"github.com/distlock/distlock-go/file/internal/page"
)

// A waiterGroup is several providers that wait for one object, and have arrived in order.
type waiterGroup struct {
	t      *testing.T
	dir    string
	kind   core.Kind
	served chan int
	size   int
	yield  time.Duration // after which a slow waiter counts as dead, or 0 for the default, which a busy machine exceeds
	leave  chan struct{} // makes the current holder release
	over   sync.WaitGroup
}

func newWaiterGroup(t *testing.T, kind core.Kind) *waiterGroup {
	t.Helper()
	if !page.Maps {
		t.Skip("between processes there is no order here")
	}
	return &waiterGroup{t: t, dir: t.TempDir(), kind: kind, served: make(chan int, 100), leave: make(chan struct{})}
}

// join adds a waiter, and returns when it waits.
func (g *waiterGroup) join() {
	g.t.Helper()
	rec := new(recorder)
	p := provider(g.t, g.dir, &Options{Observer: rec})
	p.waiters.YieldTime = cmp.Or(g.yield, p.waiters.YieldTime)
	l := of(p, g.kind)
	i := g.size
	g.size++
	g.over.Go(func() {
		h, err := l.Acquire(context.Background())
		if err != nil {
			g.t.Errorf("waiter %d: %v", i, err)
			return
		}
		g.served <- i
		<-g.leave
		if err := h.Release(context.Background()); err != nil {
			g.t.Error(err)
		}
	})
	eventually(g.t, "somebody waits", func() bool { return rec.count(core.EventWaiting) > 0 })
}

// serve lets all waiters be served, one after the other, and returns their order.
func (g *waiterGroup) serve() (order []int) {
	g.t.Helper()
	for range g.size {
		select {
		case i := <-g.served:
			order = append(order, i)
		case <-time.After(hang):
			g.t.Fatalf("nobody is served after %v", order)
		}
		g.leave <- struct{}{}
	}
	g.over.Wait()
	if left := g.tickets(); len(left) > 0 {
		g.t.Errorf("%d tickets are left", len(left))
	}
	return order
}

// inOrder checks that all are served, in the order in which they came.
func (g *waiterGroup) inOrder() {
	g.t.Helper()
	if order := g.serve(); !slices.IsSorted(order) {
		g.t.Errorf("the waiters were served in the order %v", order)
	}
}

// tickets returns the tickets in the gate's page.
func (g *waiterGroup) tickets() []uint64 {
	g.t.Helper()
	b, err := os.ReadFile(filepath.Join(g.dir, lockdir.NewObject(g.kind, "a").Gate))
	if err != nil {
		g.t.Fatal(err)
	}
	var all []uint64
	for i := range lockfile.MaxTickets {
		if mark := page.Words(b)(lockfile.TicketAt(i)); mark != 0 {
			all = append(all, mark)
		}
	}
	return all
}

func TestProcessesAreServedInOrder(t *testing.T) {
	for _, kind := range kinds {
		t.Run(string(kind), func(t *testing.T) {
			c := newWaiterGroup(t, kind)
			h := acquire(t, of(provider(t, c.dir, nil), kind))
			c.yield = time.Hour
			for range 8 {
				c.join()
			}
			release(t, h)
			c.inOrder()
		})
	}
}

// Waiters for whose tickets there is no room are served too.
func TestMoreWaitersThanTickets(t *testing.T) {
	c := newWaiterGroup(t, core.KindLock)
	h := acquire(t, of(provider(t, c.dir, nil), c.kind))
	for range lockfile.MaxTickets + 8 {
		c.join()
	}
	if n := len(c.tickets()); n != lockfile.MaxTickets {
		t.Errorf("%d tickets are stored, want %d", n, lockfile.MaxTickets)
	}
	release(t, h)
	c.serve()
}

// A process that is killed while it waits leaves its ticket, which blocks nobody.
func TestKilledWaiterLeavesItsTicket(t *testing.T) {
	for _, kind := range kinds {
		t.Run(string(kind), func(t *testing.T) {
			c := newWaiterGroup(t, kind)
			h := acquire(t, of(provider(t, c.dir, nil), kind))
			c.yield = time.Hour
			c.join() // It has the gate.
			for range 3 {
				c.join()
			}
			child := exec.Command(os.Args[0])
			child.Env = append(os.Environ(), "DISTLOCK_FILE_HOLD="+c.dir, "DISTLOCK_FILE_KIND="+string(kind))
			if err := child.Start(); err != nil {
				t.Fatal(err)
			}
			eventually(t, "the process has a ticket", func() bool { return len(c.tickets()) == 4 })
			if err := child.Process.Kill(); err != nil {
				t.Fatal(err)
			}
			_ = child.Wait()
			c.yield = time.Second // The next waiter overtakes the dead one, and clears its ticket for all.
			c.join()
			c.yield = time.Hour
			for range 2 {
				c.join()
			}
			if n := len(c.tickets()); n != 7 {
				t.Errorf("%d tickets are stored, want those of 6 waiters and of the one that was killed", n)
			}
			release(t, h)
			c.inOrder()
		})
	}
}
