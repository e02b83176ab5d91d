package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/record"
)

// A Store keeps records in a bucket. It implements [record.Store], and the optional interfaces that its methods name.
type Store struct {
	bucket    Bucket
	place     Place
	interval  time.Duration // see WriteInterval
	prover    *prover
	endpoint  *endpointGuard
	conflicts Conflicts

	examination Task
	report      atomic.Pointer[core.Report] // of the last examination
}

// NewStore returns a store, which owns the bucket. It does no I/O. writeInterval is the least time that the server
// wants between two writes of an object, or 0.
func NewStore(b Bucket, place Place, writeInterval time.Duration) *Store {
	p := newProver(b, place, writeInterval > 0)
	return &Store{bucket: b, place: place, interval: writeInterval, prover: p, endpoint: &endpointGuard{bucket: b, place: place, prover: p}}
}

// Close ends a test of the server that is still running, and closes the bucket.
func (s *Store) Close() error {
	s.examination.Close()
	s.prover.task.Close()
	s.bucket.Close()
	return nil
}

// Location implements [record.Locator].
func (s *Store) Location() string {
	return s.place.Bucket + "/" + s.place.Prefix + " at " + s.place.Endpoint
}

// WriteInterval implements [record.Metered].
func (s *Store) WriteInterval() time.Duration { return s.interval }

// ClockError implements [record.InexactClock].
func (s *Store) ClockError() (resolution, skew time.Duration) { return time.Second, record.MeteredSkew }

func (s *Store) pathOf(key string) string { return s.place.Prefix + nameOf(key) }

// Read implements [record.Store]. It needs no proof, and so no permission to write.
func (s *Store) Read(ctx context.Context, key string) (record.Record, error) {
	if err := s.endpoint.check(ctx); err != nil {
		return record.Record{}, err
	}
	o, err := s.bucket.Get(ctx, s.pathOf(key))
	if missing := o.Tag == "" && len(o.Body) == 0; missing || err != nil {
		return record.Record{Now: o.Now}, err
	}
	r, err := decode(o.Body)
	if err != nil {
		return r, errclass.New(core.Misconfigured, fmt.Errorf("object %q: %w", s.pathOf(key), err), "check the endpoint, and choose a prefix that nothing else uses")
	}
	if o.Tag == "" {
		return record.Record{}, errNoTag
	}
	r.Tag = o.Tag
	r.Now = o.Now
	return r, nil
}

var errNoTag = errclass.New(core.Unsupported, errors.New("the reply has no ETag or generation"), "check the endpoint, and any proxy in front of it")

// Swap implements [record.Store]. Every grant is a swap, so this is where the proof is required.
func (s *Store) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	if old.Version != 0 && old.Tag == "" {
		return record.Record{}, false, nil
	}
	if err := s.endpoint.check(ctx); err != nil {
		return record.Record{}, false, err
	}
	if err := s.prover.require(ctx); err != nil {
		return record.Record{}, false, err
	}
	o, err := s.prover.proven().Put(ctx, s.pathOf(key), old.Tag, encode(next))
	if errors.Is(err, ErrCondition) {
		return record.Record{}, false, s.conflicts.Note(key, old.Version)
	}
	return record.Record{Tag: o.Tag, Now: o.Now}, err == nil, err
}

// Examine implements [record.Examiner]. It tests the server whatever proof or refusal is stored, and corrects
// that. The facts are the server's "version", the "location", the "conditions", and those of the bucket.
func (s *Store) Examine(ctx context.Context) (*core.Report, error) {
	if err := s.endpoint.check(ctx); err != nil {
		return nil, err
	}
	if err := s.examination.Do(ctx, "the check of the bucket", s.examine); err != nil {
		return nil, err
	}
	return s.report.Load(), nil
}

func (s *Store) examine(ctx context.Context) error {
	sample, err := s.prover.retest(ctx)
	if errors.Is(err, record.ErrLoggingIn) && ctx.Err() != nil { // The task's own time is over, so the provider must not go on waiting.
		return errclass.New(core.NotReady, errors.New(err.Error()), "")
	} else if err != nil {
		return err
	}
	r := &core.Report{Facts: map[string]string{
		"version":    cmp.Or(sample.Server, "unknown"),
		"location":   s.Location(),
		"conditions": "honoured by writes and deletes",
	}}
	if err := s.Warning(); err != nil {
		r.Warnf("%v", err)
	}
	err = record.Retry(ctx, func() error {
		if err := s.prover.testDelete(ctx, sample.Tag); err != nil {
			return err
		}
		return s.prover.testAllowedDelete(ctx)
	})
	if err != nil {
		r.Facts["conditions"] = "honoured by writes"
		r.Warnf("unused records cannot be removed: %v", err)
	}
	if _, _, err := s.listPage(ctx, s.place.Prefix+testPrefix, ""); err != nil {
		r.Warnf("locks cannot be listed, and unused records will pile up: %v", err)
	}
	if sample.Versioned {
		r.Facts["versioning"] = "on"
	}
	s.bucket.Examine(ctx, s.place.Prefix, r)
	s.report.Store(r)
	return nil
}

const (
	parallelRequests = 16  // of one listing or sweep
	scanPage         = 256 // records

	scratchLifetime = 30 * 24 * time.Hour // A frozen process may continue its test much later.
)

// List implements [record.Lister]. The size of an object shows whether it has a value, so it reads only those.
func (s *Store) List(ctx context.Context, prefix string) (map[string]record.Record, error) {
	keys, err := s.usedKeys(ctx, prefix, func(key string, _ Entry) bool { return !strings.HasPrefix(key, record.InternalKeys) })
	if err != nil {
		return nil, err
	}
	return s.readUsed(ctx, keys, math.MaxUint64)
}

// Scan implements [record.Scanner]. Paths sort differently from keys, so each call lists all objects.
func (s *Store) Scan(ctx context.Context, after string, below uint64) (map[string]record.Record, error) {
	keys, err := s.usedKeys(ctx, "", func(key string, e Entry) bool { return key > after && mayBeBelow(e, below) })
	if err != nil {
		return nil, err
	}
	slices.Sort(keys)
	for page := range slices.Chunk(keys, scanPage) {
		if found, err := s.readUsed(ctx, page, below); err != nil || len(found) > 0 {
			return found, err
		}
	}
	return map[string]record.Record{}, nil
}

// Sweep implements [record.Sweeper]. It also deletes the old objects of tests, but no proof. If there
// is something to delete and the server ignores the condition of a delete, the error matches [errors.ErrUnsupported].
func (s *Store) Sweep(ctx context.Context, below uint64) (int, error) {
	var deleted atomic.Int64
	var tested sync.Once
	var refusal error
	err := s.eachPage(ctx, "", func(page []Entry) error {
		return inParallel(page, func(e Entry) error {
			tag, isRecord, err := s.obsoleteTag(ctx, e, below)
			if err != nil || tag == "" {
				return err
			}
			tested.Do(func() {
				if refusal = s.prover.require(ctx); refusal == nil {
					refusal = s.prover.testDelete(ctx, tag)
				}
			})
			if refusal != nil {
				return refusal
			}
			err = s.prover.proven().Delete(ctx, e.Path, tag)
			if errors.Is(err, ErrCondition) || errors.Is(err, record.ErrThrottled) { // It is in use again.
				return nil
			}
			if err == nil && isRecord {
				deleted.Add(1)
			}
			return err
		})
	})
	return int(deleted.Load()), err
}

// obsoleteTag returns the tag of an object if a sweep should delete it, and otherwise "".
func (s *Store) obsoleteTag(ctx context.Context, e Entry, below uint64) (tag string, isRecord bool, err error) {
	name := strings.TrimPrefix(e.Path, s.place.Prefix)
	if strings.HasPrefix(name, scratchPrefix) && e.Modified.Add(scratchLifetime).UnixMicro() < int64(below) {
		o, err := s.bucket.Get(ctx, e.Path)
		return o.Tag, false, err
	}
	key, ok := keyOf(name)
	if !ok || e.Size != int64(headerSize) || !mayBeBelow(e, below) {
		return "", false, nil
	}
	r, err := s.readListed(ctx, key)
	if len(r.Value) > 0 || r.Version >= below {
		return "", true, err
	}
	return r.Tag, true, err
}

// mayBeBelow saves the read of a record that was written after the time which a limit of versions stands for. The
// record of a dead holder, which a sweep has emptied, therefore stays for another retention.
func mayBeBelow(e Entry, limit uint64) bool {
	const earliestTime = 1 << 50 // µs, in 2005; a lower limit is only a number
	return limit < earliestTime || uint64(max(e.Modified.UnixMicro(), 0)) <= limit
}

// listPage is the bucket's List, with retries.
func (s *Store) listPage(ctx context.Context, prefix, cursor string) (page []Entry, next string, err error) {
	err = record.Retry(ctx, func() error {
		if err = s.endpoint.check(ctx); err == nil {
			page, next, err = s.bucket.List(ctx, prefix, cursor)
		}
		return err
	})
	if errors.Is(err, ErrCondition) { // The server has taken the bucket's name for that of a missing object.
		err = s.endpoint.problem()
	}
	return page, next, err
}

func (s *Store) eachPage(ctx context.Context, keyPrefix string, f func([]Entry) error) error {
	for cursor := ""; ; {
		page, next, err := s.listPage(ctx, s.place.Prefix+escape(keyPrefix), cursor)
		if err == nil {
			err = f(page)
		}
		if err != nil || next == "" {
			return err
		}
		cursor = next
	}
}

// usedKeys returns the wanted keys of the records that have a value.
func (s *Store) usedKeys(ctx context.Context, prefix string, wanted func(string, Entry) bool) (keys []string, err error) {
	err = s.eachPage(ctx, prefix, func(page []Entry) error {
		for _, e := range page {
			if key, ok := keyOf(strings.TrimPrefix(e.Path, s.place.Prefix)); ok && e.Size > int64(headerSize) && wanted(key, e) {
				keys = append(keys, key)
			}
		}
		return nil
	})
	return keys, err
}

// readUsed returns those of the records that still have a value, and a version below the limit.
func (s *Store) readUsed(ctx context.Context, keys []string, below uint64) (map[string]record.Record, error) {
	var mu sync.Mutex
	found := make(map[string]record.Record)
	return found, inParallel(keys, func(key string) error {
		r, err := s.readListed(ctx, key)
		if len(r.Value) > 0 && r.Version < below {
			mu.Lock()
			defer mu.Unlock()
			found[key] = r
		}
		return err
	})
}

// readListed is Read with retries, but takes another program's object for no record.
func (s *Store) readListed(ctx context.Context, key string) (r record.Record, err error) {
	err = record.Retry(ctx, func() error {
		r, err = s.Read(ctx, key)
		return err
	})
	if errors.Is(err, errForeign) {
		return record.Record{}, nil
	}
	return r, err
}

// inParallel calls f for each item, and starts no further call after an error.
func inParallel[T any](items []T, f func(T) error) error {
	for chunk := range slices.Chunk(items, parallelRequests) {
		errs := make([]error, len(chunk))
		var calls sync.WaitGroup
		for i, item := range chunk {
			calls.Go(func() { errs[i] = f(item) })
		}
		calls.Wait()
		if err := cmp.Or(errs...); err != nil {
			return err
		}
	}
	return nil
}
