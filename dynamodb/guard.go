package dynamodb

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/bucket"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/record"
)

// No lock has a key that begins with a dot.
const (
	proofPrefix = ".proof-" // A hash of the region and the endpoint follows.
	probePrefix = ".probe-" // A random text follows.
)

const (
	proofLifetime = 30 * 24 * time.Hour
	stepTimeout   = 4 * time.Second // of one request of a task; below the provider's timeout, so that the caller sees the error
)

// A proof is the stored result of a probe. It is zero if it was withdrawn.
type proof struct {
	Table   string    `json:"table"`             // see identityOf
	Tested  time.Time `json:"tested"`            // by the server's clock
	Refused bool      `json:"refused,omitempty"` // A race has had two winners.
}

func proofOf(r record.Record) (p proof) {
	if json.Unmarshal(r.Value, &p) != nil {
		return proof{}
	}
	return p
}

func isValidProof(r record.Record, identity string) bool {
	p := proofOf(r)
	return p.Table == identity && r.Now.Sub(p.Tested).Abs() < proofLifetime
}

func identityOf(d *types.TableDescription) string {
	return fmt.Sprintf("%s %s %d", aws.ToString(d.TableArn), aws.ToString(d.TableId), aws.ToTime(d.CreationDateTime).Unix())
}

// A guard allows writes once the table is known to exclude.
//
// Each provider reads the table's description once. That is enough if the table gets a replica later: the providers that
// still run all use the first region, and every new one is refused.
//
// The probe of conditions is remembered in the table. It has a key of its own, so neither another probe nor a late
// request can disturb it. The proof is written last: after a death or any error there is none, and the next write probes
// again. The item that is then left has no value, so a sweep removes it.
//
// A failed probe withdraws the proof. A server that is not atomic can pass by luck, so two confirmed writes in one race
// store a refusal, which only examine clears. No delay, error or lost reply can cause two confirmations.
type guard struct {
	table    *table                 // what it guards
	seen     atomic.Pointer[survey] // nil until a survey has succeeded
	passed   atomic.Bool            // Writes are allowed.
	probing  chan struct{}          // has an element while a caller probes
	refusal  error                  // of this provider's last probe; guarded by probing
	proofKey string                 // for this address
	task     bucket.Task            // runs decide, which can take longer than a request of the provider
}

func newGuard(t *table, address string) *guard {
	hash := sha256.Sum256([]byte(address))
	return &guard{table: t, probing: make(chan struct{}, 1), proofKey: fmt.Sprintf("%s%x", proofPrefix, hash[:8])}
}

// A survey is what a provider learns with its first read.
type survey struct {
	identity string        // differs for a copy of the table on another server
	proof    record.Record // of proofKey
}

// read returns a record. The first read also gets the proof and, at the same time, the table's description.
func (g *guard) read(ctx context.Context, key string) (record.Record, error) {
	if g.seen.Load() != nil {
		return g.table.get(ctx, key)
	}
	found, err := g.survey(ctx, key)
	return found[key], err
}

// survey sets g.seen, and returns the records of the keys.
func (g *guard) survey(ctx context.Context, keys ...string) (map[string]record.Record, error) {
	var (
		d          *types.TableDescription
		refusal    error
		describing sync.WaitGroup
	)
	describing.Go(func() { d, refusal = g.table.describe(ctx) })
	found, err := g.table.getAll(ctx, append(keys, g.proofKey)...)
	describing.Wait()
	if err := cmp.Or(refusal, err); err != nil {
		return nil, err
	}
	g.seen.Store(&survey{identityOf(d), found[g.proofKey]})
	return found, nil
}

// allowWrites returns nil if the table has passed the probe, now or earlier.
func (g *guard) allowWrites(ctx context.Context) error {
	if g.passed.Load() {
		return nil
	}
	if g.seen.Load() == nil {
		if _, err := g.survey(ctx); err != nil {
			return err
		}
	}
	return g.task.Do(ctx, "the test of the table's conditions", g.decide)
}

// decide is allowWrites after the survey.
func (g *guard) decide(ctx context.Context) error {
	select {
	case g.probing <- struct{}{}:
		defer func() { <-g.probing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	s := g.seen.Load()
	if proven := g.refusal == nil && isValidProof(s.proof, s.identity); proven || g.passed.Load() {
		g.passed.Store(true)
		return nil
	}
	return g.prove(ctx, s.identity, false)
}

// examine probes whatever result is stored, and corrects that.
func (g *guard) examine(ctx context.Context, d *types.TableDescription) error {
	select {
	case g.probing <- struct{}{}:
		defer func() { <-g.probing }()
		return g.prove(ctx, identityOf(d), true)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// prove probes the server and stores the result.
func (g *guard) prove(ctx context.Context, identity string, examining bool) error {
	stored, err := g.get(ctx, g.proofKey)
	if err != nil {
		return err
	}
	refused := proofOf(stored).Refused
	if refused && !examining {
		return storedRefusal()
	}
	v := uint64(stored.Now.UnixMicro()) // too young for a sweep
	if err = g.probe(ctx, v); err == nil {
		err = g.races(ctx, v, examining, refused || errors.Is(g.refusal, errTwoWinners))
	}
	if err == nil {
		err = g.accept(ctx, stored, identity)
	}
	if err == nil {
		g.refusal = nil
		g.passed.Store(true)
	} else if core.Explain(err).Class == core.Unsupported {
		g.refusal = err
		g.passed.Store(false)
		if !g.withdraw(ctx, errors.Is(err, errTwoWinners)) {
			return errclass.New(core.Unsupported, core.Explain(err).Err, `this result could not be stored, so other processes may still trust the server; run "distlock doctor" again`)
		}
	}
	return err
}

// accept stores a proof, unless another process has stored its result since before was read.
func (g *guard) accept(ctx context.Context, before record.Record, identity string) error {
	if done, err := g.save(ctx, before, proof{Table: identity, Tested: before.Now}); done || err != nil {
		return err
	}
	current, err := g.get(ctx, g.proofKey)
	if proofOf(current).Refused {
		return storedRefusal()
	}
	return err
}

// withdraw makes the proof invalid, and stores a refusal if it is lasting. It reports whether that has succeeded.
func (g *guard) withdraw(ctx context.Context, lasting bool) bool {
	for range 3 { // Another process may be storing its proof.
		current, err := g.get(ctx, g.proofKey)
		if err != nil {
			continue
		}
		if !lasting && proofOf(current).Table == "" {
			return true
		}
		if done, _ := g.save(ctx, current, proof{Refused: lasting}); done {
			return true
		}
	}
	return false
}

func (g *guard) save(ctx context.Context, old record.Record, p proof) (bool, error) {
	value, _ := json.Marshal(p) // An HTTP date is in range.
	return g.put(ctx, g.proofKey, old.Version, record.Record{Version: old.Version + 1, Value: value})
}

var errTwoWinners = errors.New("a race has had two winners")

func refuse(what string) error {
	return errclass.New(core.Unsupported, errors.New("the server does not honour conditions: it has "+what),
		`a lock could have two holders there; repair or replace the server, and then run "distlock doctor"`)
}

func storedRefusal() error { return refuse("accepted two conflicting writes in an earlier test") }

// races looks for a server that tests a condition and writes in two steps. The first round also opens the connections.
// A suspect server, which has had two winners before, must complete all rounds. Others must complete one race, and get a second.
func (g *guard) races(ctx context.Context, v uint64, examining, suspect bool) error {
	rounds := 4
	items := 1 // of each round
	if examining || suspect {
		items = 5
	}
	var completed bool
	var lastErr error
	start := time.Now()
	for range rounds {
		errs := make([]error, items)
		var all sync.WaitGroup
		for i := range errs {
			all.Go(func() { errs[i] = g.race(ctx, v) })
		}
		all.Wait()
		if errors.Is(errors.Join(errs...), errTwoWinners) {
			return errclass.WithKind(refuse("accepted two conflicting writes"), errTwoWinners)
		}
		if lastErr = cmp.Or(errs...); suspect && lastErr != nil {
			return lastErr
		}
		completed = completed || slices.Contains(errs, nil)
		if completed && !suspect && time.Since(start) > time.Second {
			break
		}
	}
	if !completed {
		return lastErr
	}
	return nil
}

// race lets several writers create a new item at once, and then change it.
func (g *guard) race(ctx context.Context, v uint64) error {
	key := probePrefix + rand.Text()
	var version uint64
	defer func() { _, _ = g.remove(ctx, key, version) }() // Otherwise a sweep does it.
	for _, next := range []uint64{v, v + 1} {
		var winners atomic.Int32
		var writers sync.WaitGroup
		errs := make([]error, 4)
		for i := range errs {
			writers.Go(func() {
				var done bool
				if done, errs[i] = g.put(ctx, key, version, record.Record{Version: next}); done {
					winners.Add(1)
				}
			})
		}
		writers.Wait()
		version = next
		if winners.Load() > 1 {
			return errTwoWinners
		}
		if winners.Load() == 0 {
			return cmp.Or(errs...)
		}
	}
	return nil
}

// probe tries each condition that the store uses, both where it holds and where it does not. v is its first version.
func (g *guard) probe(ctx context.Context, v uint64) (err error) {
	key := probePrefix + rand.Text()
	for _, step := range []struct {
		name      string
		old, next uint64 // Without next, the step is a delete.
		want      bool
	}{
		{"a change of a missing item", v, v + 1, false},
		{"the creation of a new item", 0, v, true},
		{"the creation of an item that exists", 0, v + 1, false},
		{"a change of the current version", v, v + 1, true},
		{"a change of an outdated version", v, v + 2, false},
		{"a delete of an outdated version", v, 0, false},
		{"a delete of the current version", v + 1, 0, true},
	} {
		var done bool
		if step.next == 0 {
			done, err = g.remove(ctx, key, step.old)
		} else {
			done, err = g.put(ctx, key, step.old, record.Record{Version: step.next})
		}
		if err != nil {
			return err
		}
		if done != step.want {
			outcome := "refused"
			if done {
				outcome = "accepted"
				_, _ = g.remove(ctx, key, step.next) // No sweep will run on this server. The refusal says more than an error here.
			}
			return refuse(outcome + " " + step.name)
		}
	}
	return nil
}

// withTimeout limits a request to stepTimeout, so that a lost reply does not use up the time of a whole task.
func withTimeout[T any](ctx context.Context, request func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	return request(ctx)
}

func (g *guard) get(ctx context.Context, key string) (record.Record, error) {
	return withTimeout(ctx, func(ctx context.Context) (record.Record, error) { return g.table.get(ctx, key) })
}

func (g *guard) put(ctx context.Context, key string, old uint64, next record.Record) (bool, error) {
	return withTimeout(ctx, func(ctx context.Context) (bool, error) {
		_, done, err := g.table.put(ctx, key, old, next)
		return done, err
	})
}

func (g *guard) remove(ctx context.Context, key string, version uint64) (bool, error) {
	return withTimeout(ctx, func(ctx context.Context) (bool, error) { return g.table.remove(ctx, key, version) })
}
