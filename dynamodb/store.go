package dynamodb

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	sdk "github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/bucket"
	"github.com/distlock/distlock-go/core/record"
)

// A store is a [record.Store] on a table.
type store struct {
	table     *table           // sends the requests
	guard     *guard           // comes before each write
	conflicts bucket.Conflicts // of swaps

	examination bucket.Task                 // runs examine
	report      atomic.Pointer[core.Report] // of the last examination
}

var _ interface {
	record.AdjustableSkew
	record.Examiner
	record.Lister
	record.Locator
	record.Metered
	record.Scanner
} = (*store)(nil)

func newStore(client *sdk.Client, name, space string) *store {
	o := client.Options()
	t := &table{client: operationsOf(client), name: name, namespace: namespace(cmp.Or(space, DefaultNamespace)), login: &login{source: o.Credentials}}
	if c, ok := o.HTTPClient.(*awshttp.BuildableClient); ok { // It cannot drop its dead connections.
		t.own = bucket.NewClientLike(c.GetTransport())
	}
	return &store{table: t, guard: newGuard(t, o.Region+" "+aws.ToString(o.BaseEndpoint))}
}

// ClockError implements [record.InexactClock]: the time is the Date header of any of the service's servers.
func (*store) ClockError() (resolution, skew time.Duration) { return time.Second, record.MeteredSkew }

// DefaultSkew implements [record.AdjustableSkew].
func (*store) DefaultSkew() time.Duration { return record.MeteredSkew }

// WriteInterval implements [record.Metered].
func (*store) WriteInterval() time.Duration { return 0 }

// Read implements [record.Store].
func (s *store) Read(ctx context.Context, key string) (record.Record, error) {
	return s.guard.read(ctx, key)
}

// Swap implements [record.Store].
func (s *store) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	if err := s.guard.allowWrites(ctx); err != nil {
		return record.Record{}, false, err
	}
	r, done, err := s.table.put(ctx, key, old.Version, next)
	if !done && err == nil {
		err = s.conflicts.Note(key, old.Version)
	}
	return r, done, err
}

// List implements [record.Lister].
func (s *store) List(ctx context.Context, prefix string) (map[string]record.Record, error) {
	return s.withValues(ctx, keyRange{listed: true, condition: "begins_with(" + sortKey + ", :k)", key: prefix}, 1<<63)
}

// Scan implements [record.Scanner]. It returns all such records at once.
func (s *store) Scan(ctx context.Context, after string, below uint64) (map[string]record.Record, error) {
	return s.withValues(ctx, keyRange{condition: sortKey + " > :k", key: after}, below)
}

// withValues returns the records of a range that have a value, and a version below a limit.
func (s *store) withValues(ctx context.Context, keys keyRange, below uint64) (map[string]record.Record, error) {
	var mu sync.Mutex
	found := make(map[string]record.Record)
	err := s.table.query(ctx, keys, func(key string, r record.Record) error {
		mu.Lock()
		defer mu.Unlock()
		if len(r.Value) > 0 && r.Version < below {
			found[key] = r
		}
		return nil
	})
	return found, err
}

// Sweep implements [record.Sweeper]. Each delete names the version that was seen empty.
func (s *store) Sweep(ctx context.Context, below uint64) (int, error) {
	if err := s.guard.allowWrites(ctx); err != nil {
		return 0, err
	}
	var deleted atomic.Int64
	err := s.table.query(ctx, keyRange{}, func(key string, r record.Record) error {
		if len(r.Value) > 0 || r.Version >= below {
			return nil
		}
		done, err := s.table.remove(ctx, key, r.Version)
		if done {
			deleted.Add(1)
		}
		return err
	})
	return int(deleted.Load()), err
}

// Examine implements [record.Examiner]. It probes again, because the server may have changed since the proof.
func (s *store) Examine(ctx context.Context) (*core.Report, error) {
	if err := s.examination.Do(ctx, "the check of the table", s.examine); err != nil {
		return nil, err
	}
	return s.report.Load(), nil
}

func (s *store) examine(ctx context.Context) error {
	t := s.table
	surveying, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	d, _, err := s.guard.survey(surveying)
	if err != nil {
		return err
	}
	if err := s.guard.prover.Retest(ctx); err != nil {
		return err
	}
	ctx, cancel = context.WithTimeout(ctx, 2*stepTimeout)
	defer cancel()
	arn := aws.ToString(d.TableArn)
	report := &core.Report{
		Facts: map[string]string{"version": "API " + sdk.ServiceAPIVersion, "table": arn, "ttl": "off", "least_policy": leastPolicy(arn)},
	}
	if _, err := s.List(ctx, proofPrefix); err != nil {
		report.Warnf("locks cannot be listed, and unused items will pile up: %v", err)
	}
	out, err := t.client.DescribeTimeToLive(ctx, &sdk.DescribeTimeToLiveInput{TableName: &t.name}, t.once)
	if err != nil {
		report.Facts["ttl"] = "unknown: dynamodb:DescribeTimeToLive has failed"
	} else if out.TimeToLiveDescription != nil {
		reportTTL(report, out.TimeToLiveDescription)
	}
	s.report.Store(report)
	return nil
}

// reportTTL warns of a TTL that applies to locks. DynamoDB looks only at numbers, and the version is their only one.
func reportTTL(report *core.Report, ttl *types.TimeToLiveDescription) {
	if ttl.TimeToLiveStatus == types.TimeToLiveStatusDisabled {
		return
	}
	attribute := aws.ToString(ttl.AttributeName)
	report.Facts["ttl"] = fmt.Sprintf("on the attribute %q", attribute)
	if attribute == versionField {
		report.Warnf("the table's TTL takes the versions of locks for times of expiry; turn it off, because the deletion of a held lock allows a second holder")
		return
	}
	report.Advice = append(report.Advice, fmt.Sprintf("the table has a TTL; let nothing set %q on distlock's items, or held locks and the records of jobs are deleted", attribute))
}

// Location implements [record.Locator].
func (s *store) Location() string {
	o := s.table.client.Options()
	place := "in " + o.Region
	if u, err := url.Parse(aws.ToString(o.BaseEndpoint)); err == nil && u.Host != "" {
		place = "at " + u.Host
	}
	return fmt.Sprintf("namespace %s of table %s %s", s.table.namespace, s.table.name, place)
}

// Close ends a probe that is still running, and closes the connections that the store has made.
func (s *store) Close() error {
	s.examination.Close()
	s.guard.prover.Close()
	if s.table.own != nil {
		s.table.own.Close()
	}
	return nil
}
