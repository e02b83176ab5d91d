package queue

import (
	"errors"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/file/internal/lockdir"
	"github.com/distlock/distlock-go/file/internal/lockfile"
	"github.com/distlock/distlock-go/file/internal/page"
)

// The tickets decide which waiter may try first.
func TestTickets(t *testing.T) {
	if !page.Maps {
		t.Skip("there are no tickets here")
	}
	p := provider(t, t.TempDir())
	gate, err := p.Files.Get("gate", "")
	if err != nil {
		t.Fatal(err)
	}
	defer p.Files.Put(gate)
	now := time.Now()
	arrive := func(after time.Duration, shared bool) *ticket {
		w := newTicket(newSleeper(p, nil), now.Add(after), shared)
		t.Cleanup(func() { w.leave(); w.stop() })
		return w
	}
	mayTry := func(what string, w *ticket, want bool) {
		t.Helper()
		if w.mayTry(gate) != want {
			t.Errorf("%s: mayTry returned %v", what, !want)
		}
	}
	writer, reader, other := arrive(-3*time.Hour, false), arrive(-2*time.Hour, true), arrive(-time.Hour, true)
	mayTry("the first one", writer, true)
	mayTry("a reader behind a writer", reader, false)
	writer.leaveAndWake()
	if !reader.sleeper.Sleep(t.Context(), hang) {
		t.Error("the reader is not woken when the writer leaves")
	}
	mayTry("a reader behind nobody", reader, true)
	mayTry("a reader behind a reader", other, true)
	mayTry("a writer behind readers", writer, true) // It arrived before them.
	writer.leave()

	late := arrive(-time.Minute, false)
	mayTry("a writer behind readers", late, false)
	eventually(t, "the waiter has yielded for long enough", func() bool { return late.mayTry(gate) })
	late.clearOvertaken()
	mayTry("a writer that has overtaken all", late, true)
	mayTry("a reader that was overtaken", reader, true)
	mayTry("a writer behind a reader that was slow", late, false)
	for _, w := range []*ticket{reader, other, late} {
		w.leave()
	}

	// The earliest arrivals have the tickets, in whatever order they join.
	var all []*ticket
	for i := range lockfile.MaxTickets + 5 {
		w := arrive(time.Duration(-i)*time.Second, false)
		mayTry("the earliest so far", w, true)
		all = append(all, w)
	}
	mayTry("one who has lost its ticket", all[0], false)
	if n, _ := all[0].ahead(); n != lockfile.MaxTickets {
		t.Errorf("%d are ahead of the latest, want %d", n, lockfile.MaxTickets)
	}
	if n, _ := all[lockfile.MaxTickets+4].ahead(); n != 0 {
		t.Errorf("%d waiters are ahead of the earliest ticket", n)
	}
	for _, w := range all {
		w.leave()
	}

	future := arrive(time.Hour, false)
	mayTry("one whose clock was set back", future, true)
	now = time.Now().Add(time.Millisecond)
	eventually(t, "the time has passed", func() bool { return time.Now().After(now) })
	mayTry("one who came after it", arrive(0, false), false)
}

// The gate becomes free between the end of a waiter's time to yield and its attempt.
func TestYieldingToAHeldGateDoesNotCount(t *testing.T) {
	if !page.Maps {
		t.Skip("there are no tickets here")
	}
	dir := t.TempDir()
	arrive := func(ago time.Duration) (*queue, attempter, *ticket) {
		q := &queue{env: provider(t, dir), Object: lockdir.NewObject(core.KindLock, "a")}
		w := newTicket(newSleeper(q.env, nil), time.Now().Add(-ago), false)
		t.Cleanup(func() { w.leave(); w.stop() })
		return q, Lock(q.env, q.Object, false).(attempter), w
	}
	first, firstLock, firstTicket := arrive(3 * time.Hour)
	held, _, err := first.advance(t.Context(), firstLock, firstTicket)
	if err != nil {
		t.Fatal(err)
	}
	firstTicket.leave()
	second, secondLock, secondTicket := arrive(2 * time.Hour)
	if _, _, err := second.advance(t.Context(), secondLock, secondTicket); !errors.Is(err, core.ErrNotAcquired) {
		t.Fatalf("the second waiter, at a held gate: %v", err)
	}
	third, thirdLock, thirdTicket := arrive(time.Hour)
	file, err := third.gateFile()
	if err != nil {
		t.Fatal(err)
	}
	defer third.env.Files.Put(file)
	eventually(t, "the third waiter has yielded for long enough", func() bool { return thirdTicket.mayTry(file) })

	first.leaveGate(held)
	if _, _, err := third.tryGate(t.Context(), thirdLock, thirdTicket); !errors.Is(err, lockfile.ErrQueued) {
		t.Fatalf("the third waiter has overtaken the second: %v", err)
	}
	if thirdTicket.yieldUntil.IsZero() {
		t.Error("the third waiter would not try again if the second had died")
	}
	if held, _, err = second.advance(t.Context(), secondLock, secondTicket); err != nil {
		t.Fatalf("the second waiter, at a free gate: %v", err)
	}
	second.leaveGate(held)
}
