package locktest

import (
	"context"
	"iter"

	"github.com/distlock/distlock-go/core"
)

var electionRules = []rule{
	{
		name:     "elect-replaces-a-dead-leader",
		text:     "Leader does not name a dead leader while a successor leads by Elect, and names the next leader that has a description.",
		requires: []requirement{hasValues, hasTokens},
		test: func(t *testCase) {
			name := t.name()
			lock := t.open().NewLock(name)
			if !knowsItsProvider(lock) {
				t.Skip("the backend does not call driver.Engine.NewRef")
			}
			ctx, cancel := t.timeoutContext()
			defer cancel()
			observer := core.NewElection(t.open().NewLock(name), "")
			assertLeader := func(want string) func(context.Context) error {
				return func(ctx context.Context) error {
					if leader, err := observer.Leader(ctx); leader.Text != want || err != nil {
						t.Errorf("Leader returned %+v, %v; it must be %q", leader, err, want)
					}
					return nil
				}
			}
			election := core.NewElection(lock, "host:80")
			die := func(leading context.Context) error { return core.Leading(leading).Release(ctx) } // Its description stays.
			if err := election.Run(ctx, die); err != nil {
				t.Fatalf("Run failed: %v", err)
			}
			if err := core.Elect(ctx, lock, assertLeader("")); err != nil {
				t.Errorf("Elect failed: %v", err)
			}
			if err := election.Run(ctx, assertLeader("host:80")); err != nil {
				t.Errorf("Run failed: %v", err)
			}
		},
	},
	{
		name:     "watch-yields-each-leader",
		text:     "Watch yields the present leader, and then each change.",
		requires: []requirement{hasValues, hasTokens},
		test: func(t *testCase) {
			name := t.name()
			ctx, cancel := t.timeoutContext()
			defer cancel()
			next, stop := iter.Pull2(core.NewElection(t.open().NewLock(name), "").Watch(ctx, t.h.Pause))
			defer stop()
			assertNext := func(want string) {
				if leader, err, ok := next(); !ok || err != nil || leader.Text != want {
					t.Errorf("Watch yielded %+v, %v (its loop goes on: %t); it must be %q", leader, err, ok, want)
				}
			}
			assertNext("")
			lock := t.open().NewLock(name)
			for _, address := range []string{"first:80", "second:80"} {
				lead := func(context.Context) error {
					assertNext(address)
					return nil
				}
				if err := core.NewElection(lock, address).Run(ctx, lead); err != nil {
					t.Fatalf("Run failed: %v", err)
				}
			}
			assertNext("")
		},
	},
}

// knowsItsProvider reports whether package core can make internal locks beside this one.
func knowsItsProvider(l core.Lock) bool {
	identified, ok := l.(core.Identified)
	if !ok {
		return false
	}
	engine, ok := identified.Identity().Provider.(interface{ Locks() core.LockProvider })
	return ok && engine.Locks() != nil
}
