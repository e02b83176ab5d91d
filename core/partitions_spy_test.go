package core_test

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/internal/roster"
	"github.com/distlock/distlock-go/core/memory"
)

// A spiedGroup is the group "g" on one provider, in virtual time. It records a line for each request, such as "request
// to acquire partition p0" or "request to read the roster", and for each event, such as "event degraded for group g: …".
// The roster is the stored list of members.
type spiedGroup struct {
	t        *testing.T
	provider *memory.Provider // of the members
	other    *memory.Provider // of the test

	mu        sync.Mutex
	lines     []string // the requests and events
	intercept func(ctx context.Context, line string) error
}

// spyOnGroup runs test on a group that has no members yet.
func spyOnGroup(t *testing.T, test func(t *testing.T, g *spiedGroup)) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		g := &spiedGroup{t: t, other: open(t, &memory.Options{Server: server})}
		g.provider = open(t, &memory.Options{Server: server, Observer: g, Fault: func(ctx context.Context, m memory.Message) error {
			if m.Reply {
				return nil
			}
			return g.note(ctx, describeRequest(m))
		}})
		test(t, g)
	})
}

// describeRequest returns the line that is recorded for a request.
func describeRequest(m memory.Message) string {
	verbs := map[memory.Op]string{memory.OpClaim: "acquire", memory.OpRelease: "release", memory.OpReadWord: "read", memory.OpWriteWord: "write"}
	lockNames := strings.NewReplacer(
		internalPrefix+"group"+groupKey(), "the roster",
		internalPrefix+"member"+groupKey()+":", "the lock of member ",
		internalPrefix+"failures", "the failures of a partition",
		"g/", "partition ",
	)
	return fmt.Sprintf("request to %s %s", cmp.Or(verbs[m.Op], string(m.Op)), lockNames.Replace(m.Name))
}

const internalPrefix = "\x00distlock\x00"

// groupKey returns the part of an internal lock's name that stands for the group "g".
func groupKey() string { return fmt.Sprintf(":%.16x", sha256.Sum256([]byte("g"))) }

func (g *spiedGroup) Observe(ctx context.Context, e core.Event) {
	var detail any = e.Err
	if e.Type == core.EventGroupChanged {
		detail = fmt.Sprintf("listed=%d running=%d failing=%d", e.Partitions.Listed, e.Partitions.Running, e.Partitions.Failing)
	}
	subject := strings.NewReplacer("lock g/", "group g, partition ", "lock g", "group g").Replace(fmt.Sprintf("%s %s", e.Kind, e.Name))
	_ = g.note(ctx, fmt.Sprintf("event %s for %s: %v", e.Type, subject, detail))
}

// note records a line, and passes it to the function of on.
func (g *spiedGroup) note(ctx context.Context, line string) error {
	g.mu.Lock()
	g.lines = append(g.lines, line)
	intercept := g.intercept
	g.mu.Unlock()
	if intercept == nil {
		return nil
	}
	return intercept(ctx, line)
}

// on calls f for the requests and events with that prefix, instead of any former function.
func (g *spiedGroup) on(prefix string, f func(ctx context.Context) error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.intercept = func(ctx context.Context, line string) error {
		if strings.HasPrefix(line, prefix) {
			return f(ctx)
		}
		return nil
	}
}

// failRequests makes the requests with that prefix fail, until repair.
func (g *spiedGroup) failRequests(prefix string, err error) {
	g.on(prefix, func(context.Context) error { return err })
}

// surviveThePanics keeps a panic of a partition's function from ending the test's process. The panic releases the
// partition's lock on its way up, and its goroutine is ended there.
func (g *spiedGroup) surviveThePanics() {
	g.on("event released for group g, partition", func(context.Context) error {
		runtime.Goexit()
		return nil
	})
}

// repair ends all failures and delays.
func (g *spiedGroup) repair() { g.failRequests("", nil) }

// delayRequests delays each request with that prefix by d.
func (g *spiedGroup) delayRequests(prefix string, d time.Duration) {
	g.on(prefix, func(context.Context) error {
		time.Sleep(d)
		return nil
	})
}

// recordFor forgets the lines so far, and waits.
func (g *spiedGroup) recordFor(d time.Duration) {
	g.mu.Lock()
	g.lines = nil
	g.mu.Unlock()
	synctest.Sleep(d)
}

// recordAfter forgets the lines so far, calls f, and waits.
func (g *spiedGroup) recordAfter(f func(), d time.Duration) {
	g.recordFor(0)
	f()
	synctest.Sleep(d)
}

// expectRecorded requires so many lines with that text.
func (g *spiedGroup) expectRecorded(want int, text string) {
	g.t.Helper()
	g.mu.Lock()
	defer g.mu.Unlock()
	if got := strings.Count(strings.Join(g.lines, "\n"), text); got != want {
		g.t.Errorf("%q occurs %d times, want %d: %q", text, got, want, g.lines)
	}
}

// A spiedMember is one call of Run.
type spiedMember struct {
	*core.PartitionGroup
	leave  context.CancelFunc
	result chan error
}

// joinAndRecordStartUp starts a member with that list, and records for 2.5 s. A member that is alone calls its
// functions after 1.5 s, in which it waits for others that start with it.
func (g *spiedGroup) joinAndRecordStartUp(partitions []string, work partitionWork) spiedMember {
	return g.joinAndRecordFor(2500*time.Millisecond, partitions, work)
}

// join starts a member with that list, and lets no time pass.
func (g *spiedGroup) join(partitions []string, work partitionWork) spiedMember {
	return g.joinAndRecordFor(0, partitions, work)
}

// joinAndRecordFor starts a member with that list, and records for d.
func (g *spiedGroup) joinAndRecordFor(d time.Duration, partitions []string, work partitionWork) spiedMember {
	ctx, leave := context.WithCancel(g.t.Context())
	m := spiedMember{core.NewPartitionGroup(g.provider, "g", partitions), leave, make(chan error, 1)}
	g.t.Cleanup(func() { <-m.result })
	g.recordAfter(func() {
		go func() {
			defer close(m.result)
			m.result <- m.Run(ctx, work)
		}()
	}, d)
	return m
}

// mustStartWithin returns a healthy function that fails the test if it is called later than d from now.
func (g *spiedGroup) mustStartWithin(d time.Duration) partitionWork {
	began := time.Now()
	return func(ctx context.Context, partition string) error {
		if took := time.Since(began); took > d {
			g.t.Errorf("%s starts after %v, want at most %v", partition, took, d)
		}
		return workUntilStopped(ctx, partition)
	}
}

// hold acquires a lock as another process, until the test ends.
func (g *spiedGroup) hold(name string) core.Handle {
	h, err := g.other.NewLock(name).Acquire(g.t.Context())
	expectError(g.t, err, nil)
	g.t.Cleanup(func() { h.Release(context.Background()) })
	return h
}

func (g *spiedGroup) holdRoster() core.Handle { return g.hold(internalPrefix + "group" + groupKey()) }

func memberLockName(id int) string { return fmt.Sprint(internalPrefix, "member", groupKey(), ":", id) }

// setRoster overwrites the stored roster.
func (g *spiedGroup) setRoster(text string) {
	h := g.holdRoster()
	expectError(g.t, errors.Join(core.WriteValue(g.t.Context(), h, text), h.Release(g.t.Context())), nil)
}

// roster reads the stored roster.
func (g *spiedGroup) roster() roster.Roster {
	value, err := core.ReadValue(g.t.Context(), g.other.NewLock(internalPrefix+"group"+groupKey()))
	expectError(g.t, err, nil)
	r, err := roster.Decode[roster.Roster](value.Text)
	expectError(g.t, err, nil)
	return r
}

// expectMembers requires these members in sorted order, each as its state and its number of partitions: "active, holds
// 2".
func (g *spiedGroup) expectMembers(want ...string) {
	g.t.Helper()
	members, err := core.NewPartitionGroup(g.other, "g", nil).Members(g.t.Context())
	var got []string
	for _, m := range members {
		got = append(got, fmt.Sprint(m.State, ", holds ", m.Partitions))
		if m.State != "gone" && m.Owner != core.ThisProcess() {
			g.t.Errorf("the owner is %v", m.Owner)
		}
	}
	if slices.Sort(got); err != nil || !slices.Equal(got, want) {
		g.t.Errorf("the members are %q, %v; want %q", got, err, want)
	}
}

// addPeers lists live members that hold nothing, and do nothing. They have asked the others for wanted partitions.
func (g *spiedGroup) addPeers(wanted uint32, ids ...int) {
	r := g.roster()
	for _, id := range ids {
		g.hold(memberLockName(id))
		r.Activate(id, 0, true)
	}
	r.Wanted += wanted
	g.setRoster(roster.Encode(r))
}

// addIdlePeers lists n live members that hold nothing, and ask for nothing.
func (g *spiedGroup) addIdlePeers(n int) {
	const firstID = 100 // beyond the IDs that a new member tries first
	var ids []int
	for i := range n {
		ids = append(ids, firstID+i)
	}
	g.addPeers(0, ids...)
}

// listDeadMembers stores a roster of active members whose locks nobody holds.
func (g *spiedGroup) listDeadMembers(ids ...int) {
	const anyList, isNewList = 0, true
	var r roster.Roster
	for _, id := range ids {
		r.Activate(id, anyList, isNewList)
	}
	g.setRoster(roster.Encode(r))
}
