package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A Term is one call of the function of a core.PartitionGroup. Its times are on the clock of [Op].
type Term struct {
	Member    int
	Partition string
	Token     uint64

	// Begin and End are when the function was called and has returned. End is [Never] until then. Of a
	// process that was killed, End is the time of the kill.
	Begin, End int64

	// HeldAt is the last time after which the handle was found to report holding the lock, or 0 if it never was.
	HeldAt int64

	// Released says that the handle was found released before the function had returned.
	Released bool
}

// RecordTerm is the body of a group's function. It calls work, and meanwhile checks the handle at the given
// interval. record gets the term at its beginning, after each check, and at its end.
func RecordTerm(ctx context.Context, term Term, now func() int64, interval time.Duration, record func(Term), work func() error) error {
	h := core.Leading(ctx)
	term.Token = h.Token()
	term.Begin = now()
	term.End = Never
	check := func() {
		at := now()
		err := h.Err()
		if err == nil {
			term.HeldAt = at
		}
		term.Released = errors.Is(err, core.ErrReleased)
		record(term)
	}
	result := make(chan error)
	go func() { result <- work() }()
	for {
		check()
		select {
		case <-time.After(interval):
		case err := <-result:
			term.End = now()
			check()
			return err
		}
	}
}

// A Rest is a time for which a group must have recovered from all faults.
type Rest struct {
	From, To int64
	Lists    map[int][]string // the partitions in the list of each live member
}

// CheckGroup returns an error unless the terms obey the rules of a group:
//
//   - Exclusion: the terms of a partition have different tokens, and each begins after the last time at which
//     one with a smaller token reported holding the lock. Those of one member do not overlap at all.
//   - No lock is released before its function has returned.
//   - Each rest obeys [Rest.Check].
func CheckGroup(terms []Term, rests []Rest) error {
	terms = slices.SortedFunc(slices.Values(terms), func(a, b Term) int { return cmp.Compare(a.Token, b.Token) })
	earlier := make(map[string][]Term)
	for _, term := range terms {
		if term.Released {
			return fmt.Errorf("a lock was released before its function had returned: %+v", term)
		}
		for _, before := range earlier[term.Partition] {
			overlapsInMember := before.Member == term.Member && before.End > term.Begin
			if before.Token == term.Token || before.HeldAt > term.Begin || overlapsInMember {
				return fmt.Errorf("a partition has two holders: %+v and %+v", before, term)
			}
		}
		earlier[term.Partition] = append(earlier[term.Partition], term)
	}
	for i, rest := range rests {
		if err := rest.Check(terms); err != nil {
			return fmt.Errorf("rest %d: %w", i, err)
		}
	}
	return nil
}

// Check returns an error unless the group was at rest:
//
//   - Coverage: each partition of any list runs, and only on members that have it in their list.
//   - Nothing starts or stops.
//   - Balance: if all lists are the same, the shares differ by at most one.
func (r Rest) Check(terms []Term) error {
	listedBy := make(map[string]int)
	shares := make(map[int]int)
	for member, list := range r.Lists {
		shares[member] = 0
		for _, partition := range list {
			listedBy[partition]++
		}
	}
	sameLists := !slices.ContainsFunc(slices.Collect(maps.Values(listedBy)), func(n int) bool { return n < len(r.Lists) })
	uncovered := maps.Clone(listedBy)
	for _, term := range terms {
		throughout := term.Begin <= r.From && term.End >= r.To
		switch {
		case term.End < r.From || term.Begin > r.To:
			continue
		case !slices.Contains(r.Lists[term.Member], term.Partition):
			return fmt.Errorf("a member runs a partition that its list lacks: %+v", term)
		case !throughout:
			return fmt.Errorf("a partition moves between %d and %d: %+v", r.From, r.To, term)
		}
		delete(uncovered, term.Partition)
		shares[term.Member]++
	}
	if len(uncovered) > 0 {
		return fmt.Errorf("nobody runs %q; the shares are %v", slices.Sorted(maps.Keys(uncovered)), shares)
	}
	if sizes := slices.Collect(maps.Values(shares)); sameLists && len(sizes) > 0 && slices.Max(sizes)-slices.Min(sizes) > 1 {
		return fmt.Errorf("the shares are uneven: %v", shares)
	}
	return nil
}

// Uptime returns for which part of the time between from and to the partitions have run, on average. A function
// that has returned counts only until its handle last reported holding the lock.
func Uptime(terms []Term, partitions []string, from, to int64) float64 {
	var sum int64
	for _, term := range terms {
		end := min(term.HeldAt, term.End, to)
		if term.End == Never {
			end = to
		}
		if slices.Contains(partitions, term.Partition) {
			sum += max(end-max(term.Begin, from), 0)
		}
	}
	return float64(sum) / float64((to-from)*int64(len(partitions)))
}

// A TermLog collects terms. The zero value is empty, and it is safe for concurrent use.
type TermLog struct {
	mu     sync.Mutex
	terms  map[Term]Term // by Member, Partition, Token and Begin
	killed map[int]int64 // when each member was killed
}

// Record adds a term, or replaces its earlier state.
func (l *TermLog) Record(term Term) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.terms == nil {
		l.terms = make(map[Term]Term)
	}
	l.terms[Term{Member: term.Member, Partition: term.Partition, Token: term.Token, Begin: term.Begin}] = term
}

// Killed ends the terms of a member at that time.
func (l *TermLog) Killed(member int, at int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.killed == nil {
		l.killed = make(map[int]int64)
	}
	l.killed[member] = at
}

// Terms returns the terms so far, in no order.
func (l *TermLog) Terms() (terms []Term) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, term := range l.terms {
		if at, killed := l.killed[term.Member]; killed {
			term.End = min(term.End, at)
			term.HeldAt = min(term.HeldAt, at)
		}
		terms = append(terms, term)
	}
	return terms
}
