package script

import (
	"cmp"
	"context"
	"crypto/sha1"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/redis/internal/testserver"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// The scripts are compared, reply by reply and state by state, with a model in plain Go,
// under random operations, duplicate deliveries, processes without a subscription, and clock
// jumps. A third of the trials use the guarded scripts, and evict the lock before some of them.
// The operations do not depend on the replies, so a trial is one pipeline, which is
// checked when its replies have arrived.

// An oracle is a server whose scripts use a clock that the test sets, with a subscriber for
// each subscribed process.
type oracle struct {
	client   *goredis.Client
	times    string // prefix of the keys of its clock
	messages *messageLog
	variants [2]scriptVariant
}

// A scriptVariant is the scripts of an oracle, with the most grants and removals per script
// call. Assembling the scripts takes as long as a trial.
type scriptVariant struct {
	grants, dead int
	byKind       map[string]*ScriptSet
}

func (c Constants) scriptVariant(grants, dead int) scriptVariant {
	c.grants, c.dead = grants, dead
	return scriptVariant{grants, dead, map[string]*ScriptSet{"lock": c.ScriptSet("lock"), "shared": c.ScriptSet("shared")}}
}

func newOracle(tb testing.TB) *oracle {
	tb.Helper()
	client := testserver.Client(tb)
	times := "oracle:" + NewProviderID() + ":"
	tb.Cleanup(func() { client.Del(context.Background(), times+"s", times+"us") })
	d := Constants{
		Lease: modelLease, Claim: modelClaimTime, Wait: modelWait, Retention: 86400_000,
		Channel: times + "n:", TrustNumSub: true,
		clock: fmt.Sprintf("{redis.call('GET', '%ss'), redis.call('GET', '%[1]sus')}", times),
	}
	sub := client.Subscribe(context.Background(), d.Channel+"a1", d.Channel+"b2")
	tb.Cleanup(func() { _ = sub.Close() })
	for range 2 {
		if _, err := sub.Receive(context.Background()); err != nil {
			tb.Fatal(err)
		}
	}
	go func() { // It only has to listen.
		for range sub.Channel() {
		}
	}()
	return &oracle{client, times, listen(tb, client, d.Channel), [2]scriptVariant{d.scriptVariant(maxPerScript, maxDeadPerScript), d.scriptVariant(2, 3)}}
}

// try runs a trial of the given number of steps, all derived from the seed.
func (o *oracle) try(t testing.TB, kind string, seed uint64, steps int) {
	t.Helper()
	for !o.attempt(t, kind, seed, steps) {
		// Somebody has flushed the scripts, or they were never loaded.
		f := o.scriptsFor(seed).byKind[kind]
		for _, s := range []*wire.Script{f.Acquire, f.Release, f.Cancel, f.Poll, f.Extend, f.Break, f.Merged} {
			if s == nil {
				continue
			}
			for _, source := range []string{s.Source, s.Guarded().Source} {
				if err := o.client.ScriptLoad(context.Background(), source).Err(); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
}

// scriptsFor returns the scripts for a seed: half of the seeds get scripts with low limits.
func (o *oracle) scriptsFor(seed uint64) scriptVariant { return o.variants[seed/2%2] }

// attempt reports whether the server knew all scripts.
func (o *oracle) attempt(t testing.TB, kind string, seed uint64, steps int) bool {
	t.Helper()
	r := rand.New(rand.NewPCG(seed, 1))
	scripts := o.scriptsFor(seed)
	tr := &trial{
		TB: t, oracle: o, f: scripts.byKind[kind], rand: r, attempts: make(map[string]string), pipe: o.client.Pipeline(),
	}
	tr.guarded = seed%3 == 1
	tr.keys = keysSlice(o.times + "{" + kind + strconv.FormatUint(seed, 10) + "}")
	tr.m = &model{
		state: tr.keys[StateKey], grants: scripts.grants, dead: scripts.dead,
		now: time.Now().UnixMicro(), lock: kind == "lock", holders: make(map[string]*modelHolder),
		alive: make(map[string]int64), saysSubscribed: make(map[string]bool), listening: map[string]bool{"a1": true, "b2": true}, expired: make(map[string]bool),
	}
	for _, inst := range oracleInsts {
		for i := range 5 {
			form := []string{"w-", "r-", "rs"}[r.IntN(3)]
			if seed%2 == 0 && kind == "shared" {
				form = []string{"rs", "rs", "rl"}[r.IntN(3)] // While a limit is being raised.
			} else if form == "rs" {
				form = "r-"
			}
			tr.attempts[inst+"|"+strconv.Itoa(i)] = form + []string{"1", "1", "1", "0"}[r.IntN(4)]
		}
	}
	defer o.client.Del(context.Background(), append(tr.keys, tr.guardKey())...)
	for range steps {
		tr.step()
	}
	return tr.runChecks()
}

func TestScriptsAgreeWithModel(t *testing.T) {
	o := newOracle(t)
	rounds := 20
	if testing.Short() {
		rounds = 5
	}
	for _, kind := range []string{"lock", "shared"} {
		t.Run(kind, func(t *testing.T) {
			for seed := range rounds {
				o.try(t, kind, uint64(seed), 150)
			}
		})
	}
}

// FuzzScripts runs the same trials with seeds from the fuzzer.
func FuzzScripts(f *testing.F) {
	if err := checkFuzzHasServer(flag.Lookup("test.fuzz").Value.String(), os.Getenv("DISTLOCK_TEST_REDIS")); err != nil {
		f.Fatal(err)
	}
	o := newOracle(f)
	for seed := range uint64(4) {
		f.Add(seed, seed%2 == 0)
	}
	f.Fuzz(func(t *testing.T, seed uint64, lock bool) {
		kind := "shared"
		if lock {
			kind = "lock"
		}
		o.try(t, kind, seed, 1+rand.New(rand.NewPCG(seed, 2)).IntN(40))
	})
}

// checkFuzzHasServer returns an error if fuzzing would run nothing. Without this check, go
// test -fuzz would skip the target and print "ok".
func checkFuzzHasServer(search, server string) error {
	if search != "" && server == "" {
		return errors.New("nothing was run: DISTLOCK_TEST_REDIS must name a server")
	}
	return nil
}

func TestFuzzScriptsNeedsAServer(t *testing.T) {
	if checkFuzzHasServer("FuzzScripts", "") == nil {
		t.Error("a search without a server passes")
	}
	if err := cmp.Or(checkFuzzHasServer("FuzzScripts", "redis://localhost"), checkFuzzHasServer("", "")); err != nil {
		t.Error(err)
	}
}

// The model notices a release that hands nothing over, so that a waiter is never woken.
func TestFuzzScriptsNoticesALostHandOver(t *testing.T) {
	o := newOracle(t)
	for kind, handOver := range map[string]string{"lock": "if not holder then promote() end\nreturn ended", "shared": "\npromote()\nreturn ended"} {
		for _, scripts := range o.variants {
			release := scripts.byKind[kind].Release
			source := strings.Replace(release.Source, handOver, "\nreturn ended", 1)
			if source == release.Source {
				t.Fatalf("%s: the release script has no %q", kind, handOver)
			}
			sum := sha1.Sum([]byte(source))
			release.Source, release.Digest = source, hex.EncodeToString(sum[:])
		}
		noticed := false
		for seed := uint64(0); seed < 50 && !noticed; seed++ {
			noticed = o.firstFailure(t, kind, seed, 150) != ""
		}
		if !noticed {
			t.Errorf("%s: the fuzzer does not notice that a release hands nothing over", kind)
		}
	}
}

// firstFailure returns what a trial finds wrong with the scripts.
func (o *oracle) firstFailure(tb testing.TB, kind string, seed uint64, steps int) string {
	tb.Helper()
	r, done := &failureRecorder{TB: tb}, make(chan struct{})
	go func() {
		defer close(done)
		o.try(r, kind, seed, steps)
	}()
	<-done
	return r.said
}

// A failureRecorder records a fatal failure instead of ending the test.
type failureRecorder struct {
	testing.TB
	said string
}

func (r *failureRecorder) Fatalf(format string, args ...any) {
	r.said = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func keysSlice(state string) []string {
	k := Keyspace{}.KeysOf(state)
	return k[:]
}
