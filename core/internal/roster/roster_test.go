package roster

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

func TestSharesAreEvenAndAJoinRaisesNone(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 50 {
		var r Roster
		n := random.IntN(200)
		former := make(map[int]int)
		for _, joining := range random.Perm(MaxMembers)[:20] {
			r.Active.Add(joining)
			sum := 0
			for id := range r.Active.All() {
				share, before := r.Share(id, n, 0)
				extra := share - n/r.Active.Len()
				raised := id != joining && share > former[id]
				if before != sum || extra < 0 || extra > 1 || raised {
					t.Fatalf("member %d of %d has %d of %d partitions after %d, and had %d", id, r.Active.Len(), share, n, before, former[id])
				}
				former[id] = share
				sum += share
			}
			if sum != n {
				t.Fatalf("the shares add up to %d, want %d", sum, n)
			}
		}
	}
}

func TestEachMemberGetsTheSinglePartitionOfSomeGroup(t *testing.T) {
	var r Roster
	for id := range 4 {
		r.Active.Add(id)
	}
	for id := range 4 {
		if share, _ := r.Share(id, 1, Hash(id)); share != 1 {
			t.Errorf("member %d has a share of %d", id, share)
		}
	}
}

func TestEachPartitionHasAFewCheckers(t *testing.T) {
	var r Roster
	for members := 1; members <= 40; members++ {
		r.Activate(3*members, 1, true)
		for h := range Hash(20) {
			n := 0
			for id := range r.Active.All() {
				if checks, _ := r.Checks(id); checks(h) {
					n++
				}
			}
			if n < min(members, 3) || n > 5 {
				t.Fatalf("%d of %d members check a partition", n, members)
			}
		}
	}
}

func TestIDsFormARing(t *testing.T) {
	var s IDs
	for _, id := range []int{0, 7, 9, MaxMembers - 1} {
		s.Add(id)
	}
	if got := slices.Collect(s.After(7)); !slices.Equal(got, []int{9, MaxMembers - 1, 0}) {
		t.Errorf("After(7) yields %v", got)
	}
}

func TestAReaderGetsEachOfferOrKnowsThatItHasMissedOne(t *testing.T) {
	const first = math.MaxUint32 - 20 // The numbers wrap around.
	r := Roster{Current: Offers{Last: first}, Previous: Offers{Last: first}, Dropped: first}
	for last := range uint32(40) {
		var offer Filter
		offer.Add(Hash(last))
		r.Offer(offer, last%5 == 0)
		for seen := range last + 2 {
			got, complete := r.OffersSince(first + seen)
			hasAll := true
			for unseen := seen; unseen <= last; unseen++ {
				hasAll = hasAll && got.Has(Hash(unseen))
			}
			if complete != hasAll || got.IsEmpty() != (seen > last) {
				t.Fatalf("after %d of %d offers: complete is %v, want %v; empty: %v", seen, last+1, complete, hasAll, got.IsEmpty())
			}
		}
		if _, complete := r.OffersSince(r.Current.Last + 1); complete {
			t.Fatal("a restored roster is complete")
		}
	}
}

func TestThePauseGrowsAndIsForgotten(t *testing.T) {
	var f Failures
	now := time.Unix(1e9, 0)
	for i := range 100 {
		f.Add(now, 0)
		if want := min(time.Second<<min(i, 6), time.Minute); f.Pause() != want {
			t.Fatalf("pause %d is %v, want %v", i, f.Pause(), want)
		}
	}
	if f.Add(now.Add(time.Hour), 0); f.Pause() != time.Second {
		t.Errorf("the pause after an hour is %v", f.Pause())
	}
}

func TestFormatOneIsFrozen(t *testing.T) {
	r := Roster{Wanted: 1, Current: Offers{Last: 5}, Previous: Offers{Last: 4}, Dropped: 3}
	r.Activate(9, HashOf("a"), true)
	r.Active.Add(2)
	r.Listed.Add(10)
	r.Current.Partitions.Add(HashOf("b"))
	if n := len(Encode(r)); n > 1024 {
		t.Errorf("a roster has %d bytes, which is too long for a value", n)
	}
	all := Encode(r) + Encode(Report{6, r.Current.Partitions}) + Encode(Failures{Count: 7, Last: 8})
	if got := fmt.Sprintf("%.8x", sha256.Sum256([]byte(all))); got != "118f498d2b5cbe66" {
		t.Errorf("the hash of the values is %s", got)
	}
}

func TestFailingAtIsAnOptionalLastField(t *testing.T) {
	for _, r := range []Roster{{Dropped: 3}, {Dropped: 3, FailingAt: 1e9}} {
		text := Encode(r)
		if got, err := Decode[Roster](text); got != r || err != nil || len(text) > 1024 {
			t.Errorf("a roster of %d bytes has FailingAt %d, want %d: %v", len(text), got.FailingAt, r.FailingAt, err)
		}
		for _, damaged := range []string{text[len(formatPrefix):], text[:1003], text + "AAAA!"} {
			if _, err := Decode[Roster](damaged); !errors.Is(err, ErrFormat) {
				t.Errorf("a damaged roster gives %v", err)
			}
		}
	}
}

func TestTheLengthsOfCallsAreOptionalFields(t *testing.T) {
	const released = "g1 AAAABwAAAAAAAAAI"
	for text, f := range map[string]Failures{released: {7, 8, 0, 0}, released + "AAAAPA": {7, 8, 0, 60}, released + "ADwAAA": {7, 8, 60, 0}} {
		if got, err := Decode[Failures](text); got != f || err != nil || Encode(f) != text {
			t.Errorf("%+v is stored as %q, and %q is read as %+v: %v", f, Encode(f), text, got, err)
		}
	}
	if _, err := Decode[Failures](released[:len(released)-1]); !errors.Is(err, ErrFormat) {
		t.Errorf("a truncated value gives %v", err)
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(Encode(Roster{Wanted: 3}))
	f.Add("g2 AAAA")
	f.Fuzz(func(t *testing.T, text string) {
		r, err := Decode[Roster](text)
		if err != nil && r != (Roster{}) {
			t.Fatal("an error comes with a roster")
		}
		if again, err := Decode[Roster](Encode(r)); err != nil || again != r {
			t.Fatalf("the roster has changed: %v", err)
		}
	})
}

func TestGoodWorkAfterThePauseEndsTheFailures(t *testing.T) {
	last := time.Unix(1e9, 0)
	for _, c := range []struct {
		count   uint32
		after   time.Duration
		failing bool
		rest    time.Duration
		next    uint32
	}{
		{2, 0, false, 2 * time.Second, 3},
		{3, 2 * time.Second, true, 3 * time.Second, 4},
		{7, time.Minute + GoodWork, true, 0, 8},
		{7, time.Minute + GoodWork + 1, false, 0, 1},
		{7, -time.Hour, false, time.Minute, 1},
	} {
		f := Failures{Count: c.count, Last: last.Unix()}
		now := last.Add(c.after)
		if f.KeepsFailing(now) != c.failing || f.RestOfPause(now) != c.rest {
			t.Errorf("%+v: KeepsFailing is %v, and RestOfPause %v", c, f.KeepsFailing(now), f.RestOfPause(now))
		}
		if f.Add(now, 0); f.Count != c.next {
			t.Errorf("%+v: the next count is %d", c, f.Count)
		}
	}
}

func TestGoodWorkOutlastsTheFailedCall(t *testing.T) {
	const s = time.Second
	now := time.Unix(1e9, 0)
	for _, c := range []struct{ call, pause, goodWork time.Duration }{
		{s / 2, 60 * s, 45 * s},
		{20 * s, 40 * s, 65 * s},
		{60 * s, s, 105 * s},
		{time.Hour, s, 195 * s},
	} {
		f := Failures{Count: 7, Last: now.Unix()}
		f.Add(now, c.call)
		end := now.Add(c.pause + c.goodWork)
		if f.Pause() != c.pause || !f.KeepsFailing(end) || f.KeepsFailing(end.Add(1)) {
			t.Errorf("%v: the failures are %+v, with a pause of %v", c.call, f, f.Pause())
		}
	}
}

func TestQuickFailuresKeepAnEarlierHang(t *testing.T) {
	const s = time.Second
	for _, c := range []struct {
		calls       []time.Duration
		gap         time.Duration // between the failures
		hang, pause time.Duration
	}{
		{[]time.Duration{60 * s, 0}, 0, 60 * s, 2 * s},
		{[]time.Duration{60 * s, 0, quickFailure - 1, 0}, 0, 60 * s, 8 * s},
		{[]time.Duration{60 * s, 0, quickFailure}, 0, quickFailure, s},
		{[]time.Duration{time.Hour, 0}, 0, 0, 2 * s},
		{[]time.Duration{60 * s, 0}, time.Hour, 0, s},
	} {
		var f Failures
		now := time.Unix(1e9, 0)
		for _, call := range c.calls {
			now = now.Add(c.gap)
			f.Add(now, call)
		}
		if f.Hang() != c.hang || f.Pause() != c.pause {
			t.Errorf("%+v: the hang is %v, and the pause %v", c, f.Hang(), f.Pause())
		}
	}
}

func TestAPanicHasTheLongestPause(t *testing.T) {
	f := Failures{CallSeconds: 30}
	now := time.Unix(1e9, 0)
	if f.AddPanic(now); !f.KeepsFailing(now) || f.RestOfPause(now) != time.Minute {
		t.Errorf("the failures are %+v", f)
	}
}

func TestAFilterEstimatesItsSize(t *testing.T) {
	for _, n := range []int{0, 1, 20, 500, 5000} {
		var f Filter
		for i := range n {
			f.Add(HashOf(fmt.Sprint(i)))
		}
		if got := f.EstimateLen(); got < n-n/20 || got > n+n/20 {
			t.Errorf("the estimate of %d is %d", n, got)
		}
	}
}
