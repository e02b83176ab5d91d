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

// An electionCandidate is one process in the election on the lock "leader". Its description is its address.
type electionCandidate struct {
	*core.Election
	t        *testing.T
	provider *memory.Provider
	address  string
}

// twoElectionCandidates returns the processes "a:80" and "b:80" on one server. Neither campaigns yet.
func twoElectionCandidates(t *testing.T) (a, b *electionCandidate) {
	server := memory.NewServer()
	at := func(address string) *electionCandidate {
		p := open(t, &memory.Options{Server: server})
		return &electionCandidate{Election: core.NewElection(p.NewLock("leader"), address), t: t, provider: p, address: address}
	}
	return at("a:80"), at("b:80")
}

// campaign calls Run in the background, and returns when the candidate leads or waits. resign makes the leader's
// function return, and requires that Run then returns nil.
func (c *electionCandidate) campaign() (resign func()) {
	resigned := make(chan struct{})
	result := make(chan error, 1)
	go func() {
		result <- c.Run(c.t.Context(), func(ctx context.Context) error {
			select {
			case <-resigned:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		})
	}()
	synctest.Wait()
	return func() {
		c.t.Helper()
		close(resigned)
		expectNilError(c.t, <-result)
	}
}

// expectElected requires that Leader returns the address want to all candidates, with a token, and that Leading returns
// a handle only to that leader. If want is empty, nobody may lead.
func expectElected(t *testing.T, want string, candidates ...*electionCandidate) {
	t.Helper()
	synctest.Wait()
	for _, c := range candidates {
		value, err := c.Leader(t.Context())
		if err != nil || value.Text != want {
			t.Errorf("%s: Leader returned %+v, %v; want %q", c.address, value, err, want)
		}
		if hasToken := value.Token != 0; hasToken != (want != "") {
			t.Errorf("%s: the leader %q has the token %d, want 0 only for nobody", c.address, want, value.Token)
		}
		if leads := c.Leading() != nil; leads != (c.address == want) {
			t.Errorf("%s: Leading returned a handle: %t, while the leader is %q", c.address, leads, want)
		}
	}
}

// Leader tells every process the description of the present leader, and Leading tells a process whether it leads
// itself. Both follow when a leader resigns.
func TestElectionReportsTheLeader(t *testing.T) {
	const nobody = ""
	synctest.Test(t, func(t *testing.T) {
		a, b := twoElectionCandidates(t)
		expectElected(t, nobody, a, b)

		resignA := a.campaign() // a is first, and leads.
		resignB := b.campaign()
		expectElected(t, a.address, a, b)

		resignA()
		expectElected(t, b.address, a, b)

		resignB()
		expectElected(t, nobody, a, b)
	})
}

// When a leader loses its lock, Leader and Leading report its successor. The former leader stays a candidate, and is
// reported again when the successor resigns.
func TestElectionReportsTheLeaderAfterALoss(t *testing.T) {
	const nobody = ""
	synctest.Test(t, func(t *testing.T) {
		a, b := twoElectionCandidates(t)
		resignA := a.campaign() // a is first, and leads.
		resignB := b.campaign()

		lose(t, a.provider, "leader")
		expectElected(t, b.address, a, b)

		time.Sleep(time.Second) // a campaigns again after a short pause.
		resignB()
		expectElected(t, a.address, a, b)

		resignA()
		expectElected(t, nobody, a, b)
	})
}

// An election stores the leader's description as the value of its lock. Run does not call its function if the lock has
// no value, if the value is used for something else, or if the description does not fit. A leader without a description
// needs no value.
func TestElectionRejectsUnsuitableLocks(t *testing.T) {
	tooLong := strings.Repeat("x", core.MaxValue) // The stored value is a short prefix and the description.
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
		"too long":                      {lock: p.NewLock("a"), description: tooLong, want: core.ErrInvalid},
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
	tooLong := strings.Repeat("x", core.MaxValue) // The stored value is a short prefix and the description.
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
			"too long":                 {lock: p.NewLock("a"), description: tooLong, want: core.ErrInvalid},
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
