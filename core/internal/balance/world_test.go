package balance

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core/internal/roster"
)

const (
	ms = time.Millisecond
	s  = time.Second
)

var errDown = errors.New("the backend is down")

// A world plays package core and the backend for one member, whose ID is 0. The test plays the other members.
// The name of a partition is one letter, so a string is a list.
type world struct {
	*Balancer

	t      *testing.T
	now    time.Time
	names  *List
	roster roster.Roster
	plan   Plan // of the last step

	free      string // the partitions that nobody else holds
	expired   bool   // the leases of the others seem to have ended
	tryErr    error  // of each try
	rosterErr error  // of each round

	began time.Time // of the log
	log   []string  // see expect
}

// lowest makes each random choice the first.
type lowest struct{}

func (lowest) Uint64() uint64 { return 1 << 32 }

func listOf(names string) *List { return NewList(strings.Split(names, "")) }

func filterOf(names string) (f roster.Filter) {
	for _, p := range listOf(names).sorted {
		f.Add(p.hash)
	}
	return f
}

// manyNames returns a list that is longer than the alphabet.
func manyNames(n int) string {
	var names []rune
	for i := range rune(n) {
		names = append(names, '\u4e00'+i)
	}
	return string(names)
}

// newWorld returns a member that has not joined yet, beside others with the IDs from 1. It takes no samples.
func newWorld(t *testing.T, names string, others int) *world {
	w := &world{t: t, now: time.Unix(1e9, 0), names: listOf(names)}
	m := NewMembership("g", NewTimes(15*s, false, 0), rand.New(lowest{}))
	m.group = 0 // The members are in the order of their IDs.
	m.SetID(0)
	w.Balancer = NewBalancer(w.now.Add(24*time.Hour), m, w.names)
	for id := range others {
		w.join(id + 1)
	}
	return w
}

// atRest returns a member that runs its share, which is the beginning of the list.
func atRest(t *testing.T, names string, others int) *world {
	w := newWorld(t, names, others)
	w.free = names
	w.pass(10 * s)
	w.free = ""
	return w
}

func (w *world) join(id int) { w.roster.Activate(id, w.names.hash, true) }

func (w *world) offer(names string) { w.roster.Offer(filterOf(names), true) }

func (w *world) run(name string) *Run { return w.runs[listOf(name).sorted[0]] }

func (w *world) namesIn(f roster.Filter) string {
	var names strings.Builder
	for _, p := range w.names.matching(f) {
		names.WriteString(p.Name)
	}
	return names.String()
}

func namesOf(runs []*Run) string {
	var names []string
	for _, run := range runs {
		names = append(names, run.Name)
	}
	slices.Sort(names)
	return strings.Join(names, "")
}

func (w *world) note(verb, what string) {
	if what != "" && what != "0" {
		w.log = append(w.log, fmt.Sprint(w.now.Sub(w.began).Seconds(), " ", verb, " ", what))
	}
}

// round reads and writes the roster, and reports whether it has written.
func (w *world) round() (wrote bool) {
	m := w.member
	defer m.EndRound(w.now, w.now, w.rosterErr, false)
	if w.rosterErr != nil {
		return false
	}
	m.SetRoster(w.now, w.roster)
	write := m.NextWrite(w.now, w.names, true)
	if write != nil {
		w.note("offer", w.namesIn(write.change.offer))
		w.note("ask", fmt.Sprint(write.change.wanted))
		m.Apply(w.now, write, &w.roster)
		m.Wrote(w.now, write, w.roster)
	}
	return write != nil
}

func (w *world) step() {
	w.plan = w.Step(w.now, w.names)
	w.note("move", namesOf(w.plan.Moved))
	w.note("remove", namesOf(w.plan.Removed))
	w.note("stuck", namesOf(w.plan.Stuck))
	var tried []string
	for batch, delay := w.NextBatch(w.now, w.now); len(batch) > 0 && delay == 0; batch, delay = w.NextBatch(w.now, w.now) {
		tried = append(tried, w.try(batch, 0))
	}
	w.note("try", strings.Join(tried, "/"))
}

// try makes a batch, and returns its names. Those that the member keeps are in capitals.
func (w *world) try(batch []Try, took time.Duration) string {
	for i := range batch {
		batch[i].Acquired = w.tryErr == nil && strings.Contains(w.free, batch[i].Name)
		batch[i].Expired = w.expired
		batch[i].Err = w.tryErr
	}
	w.Tried(w.now.Add(-took), w.now, batch)
	var names strings.Builder
	for _, try := range batch {
		if try.Run != nil {
			try.Name = strings.ToUpper(try.Name)
		} else if try.Acquired {
			w.GaveBack(w.now, try.Partition, true)
		}
		names.WriteString(try.Name)
	}
	return names.String()
}

// pass makes a round each second and for news, and ten steps a second. It returns the log of that time.
func (w *world) pass(d time.Duration) string {
	w.log = nil
	for w.began = w.now; w.now.Sub(w.began) < d; w.now = w.now.Add(busyInterval) {
		if w.member.TakeNews() || w.now.Nanosecond() == 0 {
			w.round()
		}
		w.step()
	}
	return strings.Join(w.log, ", ")
}

// expect requires that the member does exactly this during d. "1.5 try aB/c" means that after 1.5 s it tries a and b
// together, keeps b, and then tries c.
func (w *world) expect(d time.Duration, want string) {
	w.t.Helper()
	equal(w.t, w.pass(d), want)
}

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("\n got %v\nwant %v", got, want)
	}
}
