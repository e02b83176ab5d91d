package server

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
)

func TestFixedTimesDoNotShortenOtherGracePeriods(t *testing.T) {
	client := goredis.NewClient(&goredis.Options{Addr: locktest.Refusing(t)})
	defer client.Close()
	p, err := newTestProvider(client, new(testOptions))
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	core.WithTerms(p.NewLock("long"), core.Terms{Lease: time.Hour})
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for i := 2 * maxLongLeases; i >= 0; i-- {
		if err := core.HoldFor(ended, p.NewLock(strconv.Itoa(i)), time.Minute); !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]time.Duration{"long": time.Hour, "0": time.Minute} {
		if got := p.Claimer(core.KindLock, name, 'w', 1).longestLease(); got != want {
			t.Errorf("the grace period of %s is %v, want %v", name, got, want)
		}
	}
}
