package redis_test

import (
	"context"
	"crypto/rand"
	"errors"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/redis"
)

func TestAClosedClientEndsAStandby(t *testing.T) {
	name := t.Name() + rand.Text()
	holder, err := redis.New(client(t, serverVar), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer holder.Close()
	h, err := holder.NewLock(name).Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer h.Release(t.Context())

	own := client(t, serverVar)
	p, err := redis.New(own, &redis.Options{Observer: core.ObserverFunc(func(_ context.Context, ev core.Event) {
		if ev.Type == core.EventWaiting {
			_ = own.Close()
		}
	})})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := core.Elect(ctx, p.NewLock(name), func(context.Context) error { return nil }); !errors.Is(err, core.ErrClosed) || ctx.Err() != nil {
		t.Errorf("Elect has returned %v", err)
	}
}
