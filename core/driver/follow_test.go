package driver

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

type followFunc func(context.Context) (bool, error)

func (f followFunc) Follow(ctx context.Context) (bool, error) { return f(ctx) }

func TestFollowingBacksOffAndRecovers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		results := make(chan error)
		f := new(fakeBackend)
		e := f.engine(t, func(c *Config) {
			c.Follower = followFunc(func(context.Context) (bool, error) { return false, <-results })
		})
		h := acquire(t, f.lock(e, "x"))
		for i, step := range []struct {
			seconds int
			result  error
		}{{20, nil}, {20, errDown}, {20, errDown}, {40, errDown}, {80, errDown}, {80, nil}, {20, errDown}, {20, errclass.New(core.Denied, errDown, "")}, {3600, nil}} {
			start := time.Now()
			results <- step.result
			want := time.Duration(step.seconds) * time.Second
			if took := time.Since(start); took < want || took > want*5/4 {
				t.Fatalf("check %d came after %v, want %v and up to a quarter more", i, took, want)
			}
		}
		wantSame(t, "the hold", h.Err(), nil)
	})
}

func TestOnlyAProviderInUseFollows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		calls := make(chan struct{}, 1000)
		f := new(fakeBackend)
		e := f.engine(t, func(c *Config) {
			c.Follower = followFunc(func(ctx context.Context) (bool, error) {
				calls <- struct{}{}
				<-ctx.Done()
				return false, ctx.Err()
			})
		})
		for want := range 3 {
			start := time.Now()
			wantSame(t, "release", acquire(t, f.lock(e, "x")).Release(t.Context()), nil)
			wantSame(t, "the wait", time.Since(start), 0)
			time.Sleep(time.Hour)
			wantSame(t, "checks", len(calls), want)
		}
	})
}

func TestAMoveRenewsLongLeasesAtOnce(t *testing.T) {
	for _, moved := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f := &fakeBackend{duration: time.Hour}
			e := f.engine(t, func(c *Config) {
				c.Lease = f.duration
				c.Follower = followFunc(func(context.Context) (bool, error) { return moved, nil })
			})
			h := acquire(t, f.lock(e, "x"))
			f.mu.Lock()
			clear(f.owners)
			f.mu.Unlock()
			wantSame(t, "lost at the check", lostAfter(t, h, time.Now()) <= 25*time.Second, moved)
		})
	}
}

func TestFollowingLeaksNoContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		calls := make(chan context.Context)
		f := new(fakeBackend)
		e := f.engine(t, func(c *Config) {
			c.Follower = followFunc(func(ctx context.Context) (bool, error) { calls <- ctx; return false, nil })
		})
		acquire(t, f.lock(e, "x"))
		ctx := <-calls
		synctest.Wait()
		wantError(t, "the context after the call", ctx.Err(), context.Canceled)
	})
}
