package script

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A trial drives a model and a server through the same operations.
type trial struct {
	testing.TB
	*oracle
	m        *model
	f        *ScriptSet
	keys     []string
	rand     *rand.Rand
	done     []string          // what was done, for the report
	attempts map[string]string // by ID: the mode, the limit and whether it is subscribed, a character each

	guarded bool // the server evicts

	pipe   goredis.Pipeliner
	checks []deferredCheck // run at the end
}

// A deferredCheck compares a reply with the model's result.
type deferredCheck struct {
	done  int // the length of trial.done when the reply's command was sent
	judge func()
}

// deferCheck registers a check to run when all replies have arrived.
func (t *trial) deferCheck(judge func()) {
	t.checks = append(t.checks, deferredCheck{len(t.done), judge})
}

// run queues a script call and a check of its reply.
func (t *trial) run(s *wire.Script, judge func(reply any), args ...any) {
	t.Helper()
	if t.f.Merged != nil && (s == t.f.Acquire || s == t.f.Release) && t.rand.IntN(2) == 0 {
		t.runMerged(s, judge, args)
		return
	}
	cmd := t.queue(&wire.Call{Script: s, Keys: t.keys, Args: args})
	t.deferCheck(func() { judge(t.reply(s, cmd)) })
}

// queue adds a call to the pipeline.
func (t *trial) queue(c *wire.Call) *goredis.Cmd {
	if t.guarded {
		t.evict()
		c.Variant = Keyspace{}.Guarded(c, "", 24*time.Hour)
	}
	cmd := goredis.NewCmd(context.Background(), c.CommandArgs(false)...)
	cmd.SetFirstKeyPos(wire.ScriptArgs)
	_ = t.pipe.Process(context.Background(), cmd) // Sent with the rest of the pipeline.
	return cmd
}

func (t *trial) guardKey() string { return Keyspace{}.GuardKey(t.keys[StateKey]) }

// evict sometimes deletes the state. Otherwise a lock is given the TTL that the model's
// clock has left it.
func (t *trial) evict() {
	const evict = `
		if ARGV[1] == '1' then return redis.call('DEL', KEYS[1]) end
		if redis.call('TYPE', KEYS[2]).ok ~= 'string' then return 0 end
		local deadline = string.match(redis.call('GET', KEYS[2]) or '', '%d+$')
		return deadline and redis.call('PEXPIRE', KEYS[1], deadline - ARGV[2]) or 0`
	t.pipe.Eval(context.Background(), evict, []string{t.keys[StateKey], t.guardKey()}, t.rand.IntN(2), t.m.ms())
}

func (t *trial) reply(s *wire.Script, cmd *goredis.Cmd) any {
	t.Helper()
	if err := cmd.Err(); err != nil {
		t.failf("%s: %v", s.Name, err)
	}
	return cmd.Val()
}

// runChecks sends the pipeline, and reports whether the server knew the scripts. If so, it runs
// the checks.
func (t *trial) runChecks() bool {
	t.Helper()
	sent, _ := t.pipe.Exec(context.Background()) // The error is that of one of the commands.
	published := t.messages.all(t)
	for _, cmd := range sent {
		if goredis.HasErrorPrefix(cmd.Err(), "NOSCRIPT") {
			return false
		}
	}
	all := t.done
	for _, v := range t.checks {
		t.done = all[:v.done]
		v.judge()
	}
	t.done = all
	slices.Sort(published)
	slices.Sort(t.m.sent)
	if !slices.Equal(published, t.m.sent) {
		t.failf("the server has published\n%s\nand the model\n%s", strings.Join(published, "\n"), strings.Join(t.m.sent, "\n"))
	}
	return true
}

func (t *trial) anyAttemptID() string {
	return oracleInsts[t.rand.IntN(3)] + "|" + strconv.Itoa(t.rand.IntN(5))
}

// modeOf returns the mode and the limit of an attempt ID.
func (t *trial) modeOf(attemptID string) (mode string, limit int) {
	if t.m.lock {
		return "w", 1
	}
	return t.attempts[attemptID][:1], map[byte]int{'-': 0, 's': 2, 'l': 4}[t.attempts[attemptID][1]]
}

func (t *trial) lockRecord(attemptID string) string {
	return attemptID + "|w|1|" + t.attempts[attemptID][2:]
}

// acquired compares the reply to an acquire with the model's result.
func (t *trial) acquired(r wire.Reply, token, place int64, rank int) {
	t.Helper()
	if token != 0 && (r.Int(0) != 1 || r.Int(1) != token) {
		t.failf("acquire answered %v; the model grants with token %d", r, token)
	}
	if token == 0 && (r.Int(0) != 0 || r.Int(3) != place || r.Int(4) != int64(rank)) {
		t.failf("acquire answered %v; the model says ticket %d, rank %d", r, place, rank)
	}
}

func (t *trial) note(format string, args ...any) {
	t.done = append(t.done, fmt.Sprintf("%d: ", t.m.now)+fmt.Sprintf(format, args...))
}

func (t *trial) failf(format string, args ...any) {
	t.Helper()
	t.Fatalf("%s\nafter\n%s", fmt.Sprintf(format, args...), strings.Join(t.done[max(0, len(t.done)-25):], "\n"))
}

// advance moves the clock of the model and the scripts. The server's real clock does not
// move, so a lock whose lease has expired in the model is deleted explicitly.
func (t *trial) advance(us int64) {
	t.m.now += us
	ctx := context.Background()
	t.pipe.MSet(ctx, t.times+"s", t.m.now/1e6, t.times+"us", t.m.now%1e6)
	if t.m.lock {
		for _, h := range t.m.holders {
			if h.until <= t.m.ms() {
				t.pipe.Del(ctx, t.keys[0])
			}
		}
		t.m.purge()
	}
}

var oracleInsts = []string{"a1", "b2", "dead"} // the last one does not listen

func (t *trial) step() {
	t.advance(t.rand.Int64N(50_000_000))
	if t.rand.IntN(12) == 0 {
		t.advance(t.rand.Int64N(1_500_000_000))
	}
	if t.m.lock && t.rand.IntN(5) == 0 {
		t.mergedStep()
		t.compare()
		return
	}
	attemptID := t.anyAttemptID()
	inst, _, _ := strings.Cut(attemptID, "|")
	mode, limit := t.modeOf(attemptID)
	record := attemptID + "|" + mode + "|" + strconv.Itoa(limit) + "|" + t.attempts[attemptID][2:]
	for again := true; again; again = t.rand.IntN(4) == 0 { // A message may be delivered twice.
		t.do(inst, attemptID, mode, limit, record)
		t.compare()
		t.advance(t.rand.Int64N(500))
	}
}

func (t *trial) do(inst, attemptID, mode string, limit int, record string) {
	var extra []any
	if !t.m.lock {
		extra = []any{mode}
	}
	switch n := t.rand.IntN(10); {
	case n < 4:
		ticket := []string{"", "0", "0"}[t.rand.IntN(3)]
		t.note("acquire %s ticket %q", record, ticket)
		args := []any{attemptID, "9007199254740992", ticket, record}
		if !t.m.lock {
			args = append(args, mode, limit)
		}
		token, place, rank := t.m.acquire(attemptID, record, ticket, mode, limit)
		t.run(t.f.Acquire, func(reply any) { t.acquired(acquireReply(reply), token, place, rank) }, args...)
	case n < 6:
		t.note("release %s", attemptID)
		want := t.m.release(attemptID)
		lapsed := t.expired(attemptID)
		t.run(t.f.Release, func(got any) {
			if got != want && !lapsed {
				t.failf("release answered %v; the model says %d", got, want)
			}
		}, append([]any{attemptID}, extra...)...)
	case n < 7:
		t.note("cancel %s", record)
		want := t.m.cancel(attemptID, record)
		lapsed := t.expired(attemptID)
		t.run(t.f.Cancel, func(got any) {
			if got != want && !lapsed {
				t.failf("cancel answered %v; the model says %d", got, want)
			}
		}, append([]any{attemptID, record}, extra...)...)
	case n < 8:
		listens := t.rand.IntN(2) == 0
		args, records := []any{inst, "", map[bool]string{true: "1"}[listens]}, []string{}
		for _, other := range slices.Sorted(maps.Keys(t.attempts)) {
			if kind := t.attempts[other]; strings.HasPrefix(other, inst) {
				m, l := t.modeOf(other)
				records = append(records, fmt.Sprint(other, "|", m, "|", l, "|", kind[2:]))
				args = append(args, records[len(records)-1])
			}
		}
		t.note("poll %v, listening: %v", records, listens)
		each, states := 2, t.m.poll(inst, listens, records)
		if t.m.lock {
			each = 1
		}
		t.run(t.f.Poll, func(reply any) {
			r := wire.Reply(reply.([]any))
			if len(r) != 3+len(records)*each {
				t.failf("poll answered %v for %d records; every holder is ours", r, len(records))
			}
			for i, want := range states {
				if got := r.Int(3 + i*each); got != want {
					t.failf("poll answered %v for %s; the model says %d", got, records[i], want)
				}
			}
		}, args...)
	case n < 9:
		t.note("extend %s", attemptID)
		keys := t.keys
		t.keys = keys[:1]
		member := attemptID
		if !t.m.lock {
			t.keys, member = []string{keys[0], keys[2]}, mode+"|"+attemptID
		}
		want := t.m.extend(attemptID)
		t.run(t.f.Extend, func(reply any) {
			if got := wire.Reply(reply.([]any)).Int(0); got != want {
				t.failf("extend answered %v; the model says %d", got, want)
			}
		}, member)
		t.keys = keys
	default:
		if t.rand.IntN(4) > 0 {
			return
		}
		var attemptIDs []string
		var members []any
		for range t.rand.IntN(4) {
			other := t.anyAttemptID()
			attemptIDs = append(attemptIDs, other)
			if !t.m.lock {
				other = t.attempts[other][:1] + "|" + other
			}
			members = append(members, other)
		}
		t.note("break %v", members)
		want := t.m.breakHolds(attemptIDs...)
		t.run(t.f.Break, func(reply any) {
			if got := wire.Reply(reply.([]any)).Int(0); got != want {
				t.failf("break answered %v; the model says %d", got, want)
			}
		}, members...)
	}
}

// expired reports whether an attempt's hold has expired. The server may not have removed the
// hold yet, and then reports it once.
func (t *trial) expired(attemptID string) bool {
	defer delete(t.m.expired, attemptID)
	return t.m.expired[attemptID]
}

// compare registers a check that server and model are in the same state, and that the state
// is valid.
func (t *trial) compare() {
	ctx := context.Background()
	var holder *goredis.StringCmd
	var holders *goredis.ZSliceCmd
	if t.m.lock {
		holder = t.pipe.Get(ctx, t.keys[0])
	} else {
		holders = t.pipe.ZRangeWithScores(ctx, t.keys[0], 0, -1)
	}
	waiters, hash := t.pipe.ZRange(ctx, t.keys[1], 0, -1), t.pipe.Exists(ctx, t.keys[3])
	now, want := t.m.ms(), []string(nil)
	for attemptID, h := range t.m.holders {
		switch {
		case t.m.lock:
			want = append(want, attemptID)
		case h.until > now:
			want = append(want, fmt.Sprint(h.mode, "|", attemptID, " ", h.until))
		}
	}
	slices.Sort(want)
	var queue []string
	for _, w := range t.m.queue {
		queue = append(queue, w.record)
	}
	t.deferCheck(func() {
		t.Helper()
		var got []string
		if holder != nil {
			if v := holder.Val(); v != "" {
				got = append(got, v)
			}
		} else {
			for _, z := range holders.Val() {
				if int64(z.Score) > now {
					got = append(got, fmt.Sprint(z.Member, " ", int64(z.Score)))
				}
			}
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.failf("the server has the holders %v, the model %v", got, want)
		}
		if q, err := waiters.Result(); err != nil || !slices.Equal(q, queue) {
			t.failf("the server has the queue %v (%v), the model %v", q, err, queue)
		}
		if n, err := hash.Result(); err != nil || len(queue) == 0 && n != 0 {
			t.failf("nobody waits, and the hash of waiters is still there: %v", err)
		}
	})
}
