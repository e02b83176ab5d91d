package core_test

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

func TestWatchOutlastsFailuresAndEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		var failure atomic.Pointer[error]
		watcher, _ := memory.New(&memory.Options{
			Server: server, Observer: core.MultiObserver(),
			Fault: func(context.Context, memory.Message) error { return *failure.Load() },
		})
		defer watcher.Close()
		candidates, _ := memory.New(&memory.Options{Server: server})
		defer candidates.Close()
		leadForAMinute := func(address string, meanwhile error) {
			failure.Store(&meanwhile)
			_ = core.NewElection(candidates.NewLock("a"), address).Run(t.Context(), func(context.Context) error {
				time.Sleep(30 * time.Second)
				failure.Store(new(error))
				time.Sleep(30 * time.Second)
				return nil
			})
		}

		ctx, cancel := context.WithCancel(t.Context())
		failure.Store(new(errors.New("the network is down")))
		var seen []string
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			for leader, err := range core.NewElection(watcher.NewLock("a"), "").Watch(ctx, 7*time.Second) {
				if err != nil {
					t.Errorf("Watch has yielded the error %v", err)
				}
				seen = append(seen, leader.Text)
			}
		}()
		leadForAMinute("first", errors.New("the network is down"))
		leadForAMinute("second", fs.ErrPermission)
		leadForAMinute("second", nil)
		time.Sleep(time.Minute)
		cancel()
		<-ended
		if want := []string{"first", "second", "second", ""}; !slices.Equal(seen, want) {
			t.Errorf("Watch has yielded %q, want %q", seen, want)
		}
	})
}

func TestWatchEndsWithAnErrorThatNeverPasses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		denied := newMemory(t, func(context.Context, memory.Message) error { return fs.ErrPermission })
		closed := newMemory(t, nil)
		_ = closed.Close()
		for p, want := range map[*memory.Provider]error{denied: fs.ErrPermission, closed: core.ErrClosed} {
			var got []error
			for _, err := range core.NewElection(p.NewLock("a"), "").Watch(t.Context(), 0) {
				got = append(got, err)
			}
			if len(got) != 1 || !errors.Is(got[0], want) {
				t.Errorf("Watch has yielded the errors %v, want only %v", got, want)
			}
		}
	})
}

func TestWatchLogsALongOutage(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		down := newMemory(t, func(context.Context, memory.Message) error { return errors.New("the network is down") })
		ctx, cancel := context.WithTimeout(t.Context(), 45*time.Second)
		defer cancel()
		for leader, err := range core.NewElection(down.NewLock("a"), "").Watch(ctx, 0) {
			t.Errorf("Watch has yielded %v, %v", leader, err)
		}
		u.expectAfter(0, "the leader cannot be read")
	})
}
