package queue

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

// An idle queue is never shared by two names.
func TestIdleQueueIsNotShared(t *testing.T) {
	var table Table
	one := Request{Limit: 1}
	table.TryEnter(Key{"lock", "a"}, one).Leave() // Its queue is now idle.
	held := map[string]*Turn{}
	for _, name := range []string{"b", "a", "c"} {
		if held[name] = table.TryEnter(Key{"lock", name}, one); held[name] == nil {
			t.Fatalf("the free name %q is refused", name)
		}
	}
	for name, turn := range held {
		if table.TryEnter(Key{"lock", name}, one) != nil {
			t.Errorf("%q was admitted twice", name)
		}
		turn.Leave()
	}
}

// The table keeps a limited number of idle queues: the newest.
func TestIdleQueuesAreLimited(t *testing.T) {
	var table Table
	one := Request{Limit: 1}
	names := make([]string, 3*maxIdleQueues)
	for i := range names {
		names[i] = fmt.Sprint(i)
	}
	for range 2 {
		for _, name := range names {
			table.TryEnter(Key{"lock", name}, one).Leave()
			table.checkIdleList(t)
		}
		// Enter all at once, so that no queue is idle, and leave in another order.
		turns := make([]*Turn, len(names))
		for i, name := range names {
			turns[i] = table.TryEnter(Key{"lock", name}, one)
		}
		for _, i := range rand.Perm(len(turns)) {
			turns[i].Leave()
			table.checkIdleList(t)
		}
	}
	if table.idle.n != maxIdleQueues || len(table.queues) != maxIdleQueues {
		t.Errorf("%d queues, of which %d are idle; want %d", len(table.queues), table.idle.n, maxIdleQueues)
	}
	for _, long := range []int{maxIdleName, maxIdleName + 1} {
		key := Key{"lock", strings.Repeat("x", long)}
		table.TryEnter(key, one).Leave()
		if kept := table.queues[key] != nil; kept != (long == maxIdleName) {
			t.Errorf("a name of %d bytes is kept: %v", long, kept)
		}
	}
}

// checkIdleList checks that the list of idle queues is consistent with the table.
func (t *Table) checkIdleList(tb testing.TB) {
	tb.Helper()
	n := 0
	var last *waitQueue
	for q := t.idle.oldest; q != nil; last, q = q, q.next {
		n++
		if q.prev != last || !q.idle || t.queues[q.key] != q || q.admitted() != 0 {
			tb.Fatalf("idle queue %d, %v, is inconsistent: %+v", n, q.key, q)
		}
	}
	if n != t.idle.n || n > maxIdleQueues || last != t.idle.newest {
		tb.Fatalf("%d idle queues in the list, %d counted", n, t.idle.n)
	}
}

// A program that locks ever new names needs no new queues once the table is full.
func TestANewNameReusesAnIdleQueue(t *testing.T) {
	var table Table
	names := make([]string, 2*maxIdleQueues)
	for i := range names {
		names[i] = fmt.Sprint(i)
	}
	turn := new(Turn)
	allocs := testing.AllocsPerRun(5, func() {
		for _, name := range names {
			*turn = Turn{}
			table.TryEnterAs(turn, Key{"lock", name}, Request{Limit: 1})
			turn.Leave()
		}
	})
	if allocs > maxIdleQueues/2 { // The map may be rebuilt now and then.
		t.Errorf("%v allocations for %d names", allocs, len(names))
	}
}
