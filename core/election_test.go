package core_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// Leader tells every process the description of the present leader, and Leading tells a process whether it leads
// itself. The test follows two candidates through a loss and two resignations.
func TestElectionReportsTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		p, q := open(t, &memory.Options{Server: server}), open(t, &memory.Options{Server: server})
		a, b := core.NewElection(p.NewLock("leader"), "a:80"), core.NewElection(q.NewLock("leader"), "b:80")
		const nobody = ""
		// assertLeader requires that both candidates name that leader, and that only the leader has a handle.
		assertLeader := func(want string) {
			t.Helper()
			for address, e := range map[string]*core.Election{"a:80": a, "b:80": b} {
				value, err := e.Leader(t.Context())
				if err != nil || value.Text != want {
					t.Errorf("%s: Leader returned %+v, %v; want %q", address, value, err, want)
				}
				if hasToken := value.Token != 0; hasToken != (want != nobody) {
					t.Errorf("%s: the leader %q has the token %d, want 0 only for nobody", address, want, value.Token)
				}
				if leads := e.Leading() != nil; leads != (address == want) {
					t.Errorf("%s: Leading returned a handle: %t, while the leader is %q", address, leads, want)
				}
			}
		}
		assertLeader(nobody)

		// a campaigns first, and leads.
		results, resign := make(chan error, 2), make(chan struct{})
		for _, e := range []*core.Election{a, b} {
			go func() {
				results <- e.Run(t.Context(), func(ctx context.Context) error {
					select {
					case <-resign:
						return nil
					case <-ctx.Done():
						return ctx.Err()
					}
				})
			}()
			synctest.Wait()
		}
		assertLeader("a:80")

		// a loses the lock, and b takes over.
		lose(t, p, "leader")
		synctest.Wait()
		assertLeader("b:80")

		// b resigns, and a takes over.
		time.Sleep(time.Second) // a campaigns again after a short pause.
		resign <- struct{}{}
		synctest.Wait()
		assertLeader("a:80")

		// a resigns too, so both calls of Run have returned.
		resign <- struct{}{}
		for range 2 {
			if err := <-results; err != nil {
				t.Errorf("Run returned %v, want nil", err)
			}
		}
		assertLeader(nobody)
	})
}

// An election stores the leader's description as the value of its lock. Run does not call its function if the lock has
// no value, if the value is used for something else, or if the description does not fit. A leader without a description
// needs no value.
func TestElectionRejectsUnsuitableLocks(t *testing.T) {
	p := open(t, nil)
	// Once keeps its own record in the value of the lock "report".
	err := core.Once(t.Context(), p.NewLock("report"), midnight, func(context.Context) error { return nil })
	if err != nil {
		t.Fatal(err)
	}
	for name, test := range map[string]struct {
		lock        core.Lock
		description string
		want        error
	}{
		"the value is in use":           {lock: p.NewLock("report"), description: "a:80", want: core.ErrInvalid},
		"a semaphore has no value":      {lock: p.NewSemaphore("a", 1), description: "a:80", want: errors.ErrUnsupported},
		"too long":                      {lock: p.NewLock("a"), description: strings.Repeat("x", core.MaxValue), want: core.ErrInvalid}, // no room for the prefix that marks it
		"no description needs no value": {lock: p.NewSemaphore("a", 1), description: "", want: nil},
	} {
		ran := false
		err := core.NewElection(test.lock, test.description).Run(t.Context(), func(context.Context) error {
			ran = true
			return nil
		})
		if wantRun := test.want == nil; !errors.Is(err, test.want) || ran != wantRun {
			t.Errorf("%s: Run returned %v, and fn ran: %t; want %v and %t", name, err, ran, test.want, wantRun)
		}
	}
}

// Run rejects an unsuitable lock or description before it waits for the lock. So a standby fails at start-up, and not
// when it has to take over.
func TestElectionRefusesBeforeItCampaigns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, nil)
		// An election stores the description in the value of its lock. Once keeps its own record in that of "report".
		if err := core.Once(t.Context(), p.NewLock("report"), midnight, func(context.Context) error { return nil }); err != nil {
			t.Fatal(err)
		}
		for name, test := range map[string]struct {
			lock        core.Lock
			description string
			want        error
		}{
			"the value is in use":      {lock: p.NewLock("report"), description: "a:80", want: core.ErrInvalid},
			"a semaphore has no value": {lock: p.NewSemaphore("a", 1), description: "a:80", want: errors.ErrUnsupported},
			"too long":                 {lock: p.NewLock("a"), description: strings.Repeat("x", core.MaxValue), want: core.ErrInvalid}, // no room for the prefix that marks it
			"not UTF-8":                {lock: p.NewLock("b"), description: "\xff", want: core.ErrInvalid},
		} {
			h, err := test.lock.Acquire(t.Context()) // Another process leads.
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			if err := core.NewElection(test.lock, test.description).Run(ctx, succeed); !errors.Is(err, test.want) {
				t.Errorf("%s: Run returned %v, want %v", name, err, test.want)
			}
			cancel()
			h.Release(t.Context())
		}
	})
}

// valueUnderNextLeader stores left as the value of a new lock, as an earlier holder may, and then leads without a
// description. It returns the value during that term, in which Leader must report nobody.
func valueUnderNextLeader(t *testing.T, left string, lead func(context.Context, core.Lock, workFunc) error) string {
	t.Helper()
	l := open(t, nil).NewLock("leader")
	expectNilError(t, core.Do(t.Context(), l, func(ctx context.Context) error { return core.WriteValue(ctx, core.HandleFromContext(ctx), left) }))
	var value core.Value
	expectNilError(t, lead(t.Context(), l, func(ctx context.Context) (err error) {
		if leader, _ := core.NewElection(l, "").Leader(ctx); leader != (core.Value{}) {
			t.Errorf("after %q the leader is %+v, want none", left, leader)
		}
		value, err = core.ReadValue(ctx, l)
		return err
	}))
	return value.Text
}

func runElectionWithoutDescription(ctx context.Context, l core.Lock, fn workFunc) error {
	return core.NewElection(l, "").Run(ctx, fn)
}

// A leader that dies leaves its description in the value of the lock. The next leader clears that description, even if
// it has none of its own.
func TestElectionClearsADeadLeader(t *testing.T) {
	const left = "2 old-host:80" // The prefix "2 " marks a value as the description of a leader.
	if got := valueUnderNextLeader(t, left, runElectionWithoutDescription); got != "" {
		t.Errorf("the value %q has become %q, want it cleared", left, got)
	}
}

// A leader without a description does not clear a value that the program has stored in the lock for its own use.
func TestElectionKeepsAValueOfTheProgram(t *testing.T) {
	const left = "checkpoint 17"
	if got := valueUnderNextLeader(t, left, runElectionWithoutDescription); got != left {
		t.Errorf("the value %q has become %q, want it unchanged", left, got)
	}
}

// Elect never clears the value of its lock, because a value of the program may look like the description of a leader.
func TestElectKeepsAValueThatLooksLikeADescription(t *testing.T) {
	const left = "2 files done" // An Election marks its descriptions with the prefix "2 ".
	if got := valueUnderNextLeader(t, left, core.Elect); got != left {
		t.Errorf("the value %q has become %q, want it unchanged", left, got)
	}
}

// A tenantLock is a wrapper that hides the prefix of its lock's name.
type tenantLock struct{ core.Lock }

func (tenantLock) Name() string        { return "leader" }
func (l tenantLock) Unwrap() core.Lock { return l.Lock }

// Once Elect has taken over from a dead leader, Leader no longer reports the dead one. That also holds if Elect gets the
// lock through a user's wrapper that shows another name.
func TestElectOnAWrapperReplacesADeadLeader(t *testing.T) {
	lock := open(t, nil).NewLock("tenant/leader")

	// The first leader gives up the lock in the middle of its term. So it cannot clear its description, as if it had died.
	election := core.NewElection(lock, "dead:80")
	err := election.Run(t.Context(), func(ctx context.Context) error { return core.Leading(ctx).Release(t.Context()) })
	if err != nil {
		t.Fatal(err)
	}

	renamed := tenantLock{lock} // the same lock, whose Name is just "leader"
	err = core.Elect(t.Context(), renamed, func(ctx context.Context) error {
		leader, err := election.Leader(ctx)
		if leader.Text != "" {
			t.Errorf("Leader returned %+v after the takeover, want no description", leader)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
