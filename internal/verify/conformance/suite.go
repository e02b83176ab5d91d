//go:build unix

package main

import (
	"context"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/all"
)

const (
	suiteVariable = "DISTLOCK_CONFORMANCE_SUITE" // has the URL with the fresh prefix, in the processes of the suite
	suiteName     = "Conformance"
)

func open(url string, o core.Observer) (core.Provider, error) {
	return all.OpenWith(context.Background(), url, &distlock.Options{Observer: o})
}

// serveSuite makes this process a test binary, which the suite can start again. It does not return.
func serveSuite(url string) {
	locktest.Main(suite{url}, func(_ string, o core.Observer) (core.Provider, error) { return open(url, o) })
}

// A suite stands in for the testing.M of a test binary.
type suite struct{ url string }

// Run exits when the suite has ended.
func (s suite) Run() int {
	test := testing.InternalTest{Name: suiteName, F: func(t *testing.T) { locktest.Run(t, s.harness(t)) }}
	testing.Main(regexp.MatchString, []testing.InternalTest{test}, nil, nil)
	return 0
}

func (s suite) open(t testing.TB, o core.Observer) core.Provider {
	p, err := open(s.url, o)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// harness declares the features that the backend's own tests declare. It runs fewer processes, because the server has
// other users.
func (s suite) harness(t *testing.T) locktest.Harness {
	h := locktest.Harness{
		Open: s.open, Lose: breakHolds, Process: "see " + suiteVariable,
		Tokens: true, Words: true, Raised: true, Brief: true,
		Parallel: 2, Waiting: 6, Patience: 5 * time.Minute,
	}
	u, err := parse(s.url)
	if err != nil {
		t.Fatal(err)
	}
	p := s.open(t, nil)
	defer p.Close()
	activity, _ := core.ActivityOf(p)
	switch _, opts, hasRecords := record.StoreOf(p); {
	case hasRecords:
		h.Lease = opts.Lease
		h.Fair = opts.FIFO
	case activity.Backend == "file":
		h.Lose = nil // Only its holder can end a hold.
	case activity.Backend == "postgres":
		h.Words = !u.Query.Has("no_create")
		h.Open = func(t testing.TB, o core.Observer) core.Provider {
			p := s.open(t, o)
			return withoutInspector{p, p.(core.Breaker)}
		}
	default: // Redis, RedLock and etcd
		h.Fair = true
		h.Raised = activity.Backend != "etcd"
		h.Foreign = func(stack string) bool { return strings.Contains(stack, "go-redis") }
		if h.Lease, _ = time.ParseDuration(u.Query.Get("lease")); h.Lease == 0 {
			h.Lease = 15 * time.Second
		}
	}
	h.Renewed = h.Lease > 0
	return h
}

// withoutInspector skips the cases that list names, because PostgreSQL knows only keys.
type withoutInspector struct {
	core.Provider
	core.Breaker
}

func breakHolds(t testing.TB, p core.Provider, kind core.Kind, name string) {
	if _, err := core.Break(t.Context(), p, kind, name); err != nil {
		t.Fatal(err)
	}
}
