package dynamodb

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/record"
)

// No lock has a key that begins with a dot.
const (
	proofKey    = ".proof"  // Its value is the identity of the table that has passed the probe.
	probePrefix = ".probe-" // A random text follows.
)

// A guard allows writes once the table is known to exclude.
//
// Each provider reads the table's description once. That is enough if the table gets a replica later: the providers that
// still run all use the first region, and every new one is refused.
//
// The probe of conditions is remembered in the table. It has a key of its own, so neither another probe nor a late
// request can disturb it. The proof is written last: after a death or any error there is none, and the next write probes
// again. The item that is then left has no value, so a sweep removes it.
type guard struct {
	table   *table                 // what it guards
	seen    atomic.Pointer[survey] // nil until a survey has succeeded
	passed  atomic.Bool            // Writes are allowed.
	probing chan struct{}          // has an element while a caller probes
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
	found, err := g.table.getAll(ctx, append(keys, proofKey)...)
	describing.Wait()
	if err := cmp.Or(refusal, err); err != nil {
		return nil, err
	}
	identity := fmt.Sprintf("%s %s %d", aws.ToString(d.TableArn), aws.ToString(d.TableId), aws.ToTime(d.CreationDateTime).Unix())
	g.seen.Store(&survey{identity, found[proofKey]})
	return found, nil
}

// allowWrites returns nil if the table has passed the probe, now or earlier.
func (g *guard) allowWrites(ctx context.Context) error {
	if g.passed.Load() {
		return nil
	}
	select {
	case g.probing <- struct{}{}:
		defer func() { <-g.probing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if g.seen.Load() == nil {
		if _, err := g.survey(ctx); err != nil {
			return err
		}
	}
	if s := g.seen.Load(); !g.passed.Load() && string(s.proof.Value) != s.identity {
		if err := g.probe(ctx); err != nil {
			return err
		}
		// If the condition fails, another process has just written its proof.
		if _, _, err := g.table.put(ctx, proofKey, s.proof.Version, record.Record{Version: s.proof.Version + 1, Value: []byte(s.identity)}); err != nil {
			return err
		}
	}
	g.passed.Store(true)
	return nil
}

// probe tries each condition that the store uses, both where it holds and where it does not.
func (g *guard) probe(ctx context.Context) error {
	key := probePrefix + rand.Text()
	r, err := g.table.get(ctx, key)
	if err != nil {
		return err
	}
	v := uint64(r.Now.UnixMicro()) // too young for a sweep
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
			done, err = g.table.remove(ctx, key, step.old)
		} else {
			_, done, err = g.table.put(ctx, key, step.old, record.Record{Version: step.next})
		}
		if err != nil {
			return err
		}
		if done != step.want {
			outcome := "refused"
			if done {
				outcome = "accepted"
				_, _ = g.table.remove(ctx, key, step.next) // No sweep will run on this server. The refusal says more than an error here.
			}
			return errclass.New(core.Unsupported, fmt.Errorf("the server does not honour conditions: it has %s %s", outcome, step.name),
				"a lock could have two holders there; use a server with conditional writes")
		}
	}
	return nil
}
