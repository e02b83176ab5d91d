package server

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/testserver"
)

// Many holds cost a bounded number of goroutines, at most 2 KiB each, and none
// is lost while they are renewed again and again.
func TestManyHolds(t *testing.T) { holdMany(t, 2000) }
func TestNightlyManyHolds(t *testing.T) {
	locktest.Nightly(t)
	holdMany(t, 20_000)
}

func holdMany(t *testing.T, n int) {
	c := testserver.Client(t)
	p, err := newTestProvider(c, &testOptions{Namespace: "many" + script.NewProviderID(), Lease: time.Hour, Timeout: 10 * time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	warm, err := p.NewLock("warm").Acquire(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = warm.Release(context.Background()) }()
	for end := time.Now().Add(time.Minute); !p.subscriber.live(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("the provider has not subscribed")
		}
	}
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	idle := runtime.NumGoroutine()
	handles := make([]core.Handle, 0, n)
	for i := range n {
		h, err := p.NewLock(fmt.Sprint(i)).Acquire(context.Background())
		if err != nil {
			t.Fatal(err)
		}
		handles = append(handles, h)
	}
	runtime.GC()
	runtime.ReadMemStats(&after)
	most := 0
	for range 3 {
		renewed := make(chan []error, 1)
		go func() { renewed <- p.Renew(context.Background(), p.holds.all()) }()
		for errs := []error(nil); errs == nil; {
			select {
			case errs = <-renewed:
				if err := errors.Join(errs...); err != nil {
					t.Fatal(err)
				}
			case <-time.After(time.Millisecond):
				most = max(most, runtime.NumGoroutine()-idle)
			}
		}
	}
	for i, h := range handles {
		if err := h.Err(); err != nil {
			t.Fatalf("hold %d of %d: %v", i, n, err)
		}
	}
	perHold := (int64(after.HeapAlloc) - int64(before.HeapAlloc)) / int64(n)
	t.Logf("%d holds: %d goroutines above idle, %d bytes per hold", n, most, perHold)
	if perHold > 2048 {
		t.Errorf("each of %d holds costs %d bytes, want at most 2048", n, perHold)
	}
	if most > 12 {
		t.Errorf("%d holds cost %d goroutines", n, most)
	}
	for _, h := range handles {
		if err := h.Release(context.Background()); err != nil {
			t.Fatal(err)
		}
	}
}

// An unreachable cluster or server delays no call beyond its context.
func TestUnreachableServer(t *testing.T) {
	c := goredis.NewClient(&goredis.Options{Addr: locktest.Refusing(t)})
	defer c.Close()
	p, err := newTestProvider(c, &testOptions{Timeout: 10 * time.Minute, ReleaseTimeout: 100 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
	defer cancel()
	if _, err := p.NewLock("a").Acquire(ctx); err == nil {
		t.Error("a lock without a server")
	}
	if err := p.Close(); err != nil {
		t.Error(err)
	}
}
