package dynamodb

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/distlock/distlock-go/core/bucket"
	"github.com/distlock/distlock-go/core/record"
)

// No lock has a key that begins with a dot.
const (
	proofPrefix = ".proof-" // A hash of the region and the endpoint follows.
	probePrefix = ".probe-" // A random text follows.
)

// stepTimeout limits a request that the provider does not limit. It is below the provider's timeout, so that the caller sees the error.
const stepTimeout = 4 * time.Second

// A guard allows writes once the table is known to exclude. It presents the table's items to a [bucket.Prover] as
// objects, whose tags are versions.
//
// Each provider reads the table's description once. That is enough if the table gets a replica later: the providers that
// still run all use the first region, and every new one is refused.
type guard struct {
	table    *table // what it guards
	prover   *bucket.Prover
	proofKey string                 // for this address
	identity atomic.Pointer[string] // differs for a copy of the table on another server; nil until a survey has succeeded
	lastRead atomic.Int64           // the server's time at the prover's last read, in microseconds
}

func newGuard(t *table, address string) *guard {
	hash := sha256.Sum256([]byte(address))
	g := &guard{table: t, proofKey: fmt.Sprintf("%s%x", proofPrefix, hash[:8])}
	g.prover = bucket.NewTableProver(g, g.proofKey, probePrefix)
	return g
}

func identityOf(d *types.TableDescription) string {
	return fmt.Sprintf("%s %s %d", aws.ToString(d.TableArn), aws.ToString(d.TableId), aws.ToTime(d.CreationDateTime).Unix())
}

// read returns a record. The first read also gets the proof and, at the same time, the table's description.
func (g *guard) read(ctx context.Context, key string) (record.Record, error) {
	if g.identity.Load() != nil {
		return g.table.get(ctx, key)
	}
	_, found, err := g.survey(ctx, key)
	return found[key], err
}

// survey sets g.identity, and returns the table's description and the records of the keys.
func (g *guard) survey(ctx context.Context, keys ...string) (d *types.TableDescription, found map[string]record.Record, err error) {
	var refusal error
	var describing sync.WaitGroup
	describing.Go(func() { d, refusal = g.table.describe(ctx) })
	found, err = g.table.getAll(ctx, append(keys, g.proofKey)...)
	describing.Wait()
	if err := cmp.Or(refusal, err); err != nil {
		return nil, nil, err
	}
	g.identity.Store(new(identityOf(d)))
	g.prover.Adopt(g.objectOf(found[g.proofKey]))
	return d, found, nil
}

// allowWrites returns nil if the table has passed the test of its conditions, now or earlier.
func (g *guard) allowWrites(ctx context.Context) error {
	if g.identity.Load() == nil {
		if _, _, err := g.survey(ctx); err != nil {
			return err
		}
	}
	return g.prover.Require(ctx)
}

// reachesSameTable reports whether new credentials may replace the provider's. In another account, the same name is another table.
func (g *guard) reachesSameTable(keys aws.CredentialsProvider) bool {
	known := g.identity.Load()
	if known == nil {
		return true
	}
	ctx, cancel := context.WithTimeout(context.Background(), stepTimeout)
	defer cancel()
	other := *g.table
	other.login = &login{source: keys}
	d, err := other.describe(ctx)
	return err == nil && strings.HasPrefix(*known, aws.ToString(d.TableArn)+" ")
}

func (g *guard) objectOf(r record.Record) bucket.Object {
	o := bucket.Object{Body: r.Value, Now: r.Now, Server: *g.identity.Load()}
	if r.Version != 0 {
		o.Tag = strconv.FormatUint(r.Version, 10)
	}
	return o
}

func versionOf(tag string) uint64 {
	version, _ := strconv.ParseUint(tag, 10, 64) // The empty tag gives 0, which means no item.
	return version
}

// Get implements [bucket.Objects].
func (g *guard) Get(ctx context.Context, key string) (bucket.Object, error) {
	r, err := g.table.get(ctx, key)
	if err == nil {
		g.lastRead.Store(r.Now.UnixMicro())
	}
	return g.objectOf(r), err
}

// Put implements [bucket.Objects]. The item of a test gets no value, and the time as its version. So a sweep spares
// it during the test, and later removes what a dead process has left.
func (g *guard) Put(ctx context.Context, key, tag string, body []byte) (bucket.Object, error) {
	next := record.Record{Version: max(versionOf(tag)+1, uint64(g.lastRead.Load()))}
	if key == g.proofKey {
		next.Value = body
	}
	reply, done, err := g.table.put(ctx, key, versionOf(tag), next)
	if !done {
		return bucket.Object{}, cmp.Or(err, bucket.ErrCondition)
	}
	next.Now = reply.Now
	return g.objectOf(next), nil
}

// Delete implements [bucket.Objects].
func (g *guard) Delete(ctx context.Context, key, tag string) error {
	if done, err := g.table.remove(ctx, key, versionOf(tag)); !done {
		return cmp.Or(err, bucket.ErrCondition)
	}
	return nil
}
