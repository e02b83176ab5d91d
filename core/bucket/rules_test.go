package bucket

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

func TestRequestsOfEachKindOfTest(t *testing.T) {
	const basic, round = 18, 10
	for _, c := range []struct {
		limited, examining, suspect bool
		rounds                      int
	}{{rounds: firstRounds}, {limited: true}, {examining: true, rounds: thoroughRounds}, {suspect: true, rounds: thoroughRounds}} {
		synctest.Test(t, func(t *testing.T) {
			s := newServer()
			if _, err := newProver(s, Place{}, c.limited).test(t.Context(), c.examining, c.suspect); err != nil || s.requests != basic+c.rounds*round {
				t.Errorf("%+v: %v after %d requests", c, err, s.requests)
			}
		})
	}
}

func TestTagsLoseTheirQuotesOnlyIfNeeded(t *testing.T) {
	s := quoting{newServer()}
	p := newProver(s, Place{}, false)
	if _, unquoted := p.proven().(unquotedTags); unquoted {
		t.Error("tags lose their quotes before a test")
	}
	o, err := s.Put(t.Context(), p.path, "", nil)
	must(t, err)
	must(t, p.save(t.Context(), o.Tag, proof{}))
	s.requests = 0
	if err := p.save(t.Context(), "outdated", proof{}); !errors.Is(err, ErrCondition) || s.requests != 1 {
		t.Errorf("%v after %d requests", err, s.requests)
	}
}

func TestRefusedEndpointLeavesNoProof(t *testing.T) {
	s := newServer()
	s.defect = "never deletes"
	for range 2 {
		if err := create(t, storeOn(t, namedTwice{s, true}), "a"); !errors.Is(err, ErrEndpointNamesBucket) {
			t.Errorf("got %v", err)
		}
	}
}

// A versioned server keeps replaced objects, and reports a fact of its own.
type versioned struct{ *server }

func (v versioned) Get(ctx context.Context, path string) (Object, error) {
	o, err := v.server.Get(ctx, path)
	o.Versioned = true
	return o, err
}

func (versioned) Examine(_ context.Context, prefix string, r *core.Report) { r.Facts["own"] = prefix }

func TestFactsOfAnExamination(t *testing.T) {
	s := newServer()
	s.defect = "delete"
	r, err := storeOn(t, versioned{s}).Examine(t.Context())
	must(t, err)
	if r.Facts["versioning"] != "on" || r.Facts["own"] != "p/" || strings.Contains(r.Facts["conditions"], "deletes") {
		t.Errorf("the facts are %v", r.Facts)
	}
}

func TestSweepReadsOnlyWhatMayBeObsolete(t *testing.T) {
	s := newServer()
	limit := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, e := range []Entry{
		{Path: "p/held.lock", Size: int64(headerSize) + 1},
		{Path: "p/recent.lock", Size: int64(headerSize), Modified: limit.Add(time.Second)},
		{Path: "p/" + scratchPrefix, Modified: limit.Add(-scratchLifetime)},
	} {
		if _, _, err := s.store(t, "a").obsoleteTag(t.Context(), e, uint64(limit.UnixMicro())); err != nil || s.requests != 0 {
			t.Errorf("%s: %v after %d requests", e.Path, err, s.requests)
		}
	}
}
