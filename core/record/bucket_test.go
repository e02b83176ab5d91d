package record_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// A bucket is a metered server, about 50 ms away. Its limit allows no bursts.
type bucket struct {
	interval      time.Duration // between two writes of a record
	records       recordtest.Memory
	reads, writes atomic.Int64 // including refused ones
	overloaded    atomic.Bool  // all writes are throttled

	mu      sync.Mutex
	written map[string]time.Time // by key
}

func newBucket(interval time.Duration) *bucket {
	return &bucket{interval: interval, written: make(map[string]time.Time)}
}

// onEachBucket runs a test in virtual time, without and with a limit of one write a second.
func onEachBucket(t *testing.T, test func(*testing.T, *bucket)) {
	for name, interval := range map[string]time.Duration{"billed": 0, "limited": time.Second} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, newBucket(interval)) })
		})
	}
}

// A bucketProcess is a provider with the defaults of a metered store.
type bucketProcess struct {
	*record.Provider
	*bucketClient
}

func (b *bucket) start(t *testing.T) bucketProcess {
	var o record.Options
	if err := record.MeteredOptions(&o).Complete(); err != nil {
		t.Fatal(err)
	}
	c := &bucketClient{bucket: b}
	return bucketProcess{open(t, c, o), c}
}

// A bucketClient is the store of one process.
type bucketClient struct {
	bucket    *bucket
	frozen    atomic.Bool            // no more requests are sent
	afterSwap func(key string) error // unless it is nil, runs after each write, and may lose the reply
}

func (c *bucketClient) WriteInterval() time.Duration { return c.bucket.interval }

func (c *bucketClient) ClockError() (resolution, skew time.Duration) {
	return time.Second, record.MeteredSkew
}

func (*bucketClient) travel() { time.Sleep(20*ms + rand.N(10*ms)) }

func (c *bucketClient) send(count *atomic.Int64) error {
	if c.travel(); c.frozen.Load() {
		return errReset
	}
	count.Add(1)
	return nil
}

func (c *bucketClient) Read(ctx context.Context, key string) (record.Record, error) {
	if err := c.send(&c.bucket.reads); err != nil {
		return record.Record{}, err
	}
	defer c.travel()
	r, err := c.bucket.records.Read(ctx, key)
	r.Now = r.Now.Truncate(time.Second)
	return r, err
}

func (c *bucketClient) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	if err := c.send(&c.bucket.writes); err != nil {
		return record.Record{}, false, err
	}
	defer c.travel()
	done, err := c.bucket.write(ctx, key, old, next)
	if done && c.afterSwap != nil {
		err = errors.Join(err, c.afterSwap(key))
	}
	return record.Record{Now: time.Now().Truncate(time.Second)}, done && err == nil, err
}

func (b *bucket) write(ctx context.Context, key string, old, next record.Record) (bool, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.overloaded.Load() || time.Since(b.written[key]) < b.interval {
		return false, record.ErrThrottled
	}
	_, done, err := b.records.Swap(ctx, key, old, next)
	if done {
		b.written[key] = time.Now()
	}
	return done, err
}

// expectRequests checks the numbers of requests since its last call.
func (b *bucket) expectRequests(t *testing.T, what string, maxReads, maxWrites int64) {
	t.Helper()
	reads := b.reads.Swap(0)
	writes := b.writes.Swap(0)
	t.Logf("%s: %d reads, %d writes", what, reads, writes)
	if reads > maxReads || writes > maxWrites {
		t.Errorf("%s: want at most %d reads and %d writes", what, maxReads, maxWrites)
	}
}
