package kubernetes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/client-go/rest"

	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/option"
	"github.com/distlock/distlock-go/core/record"
)

// A Store keeps records in the Leases of one namespace. It is for package record; most programs call
// [New] instead.
type Store struct {
	client *client
	leases string // the path of the namespace's Leases
	skew   time.Duration

	updates  atomic.Bool // writes try update before patch
	writable atomic.Bool // checkWritable has succeeded
	seen     *seenLeases // while updates is set
}

var (
	_ record.AdjustableSkew = (*Store)(nil)
	_ record.Watcher        = (*Store)(nil)
	_ record.Lister         = (*Store)(nil)
	_ record.Locator        = (*Store)(nil)
	_ record.Scanner        = (*Store)(nil)
	_ record.Examiner       = (*Store)(nil)
)

// NewStore returns a store that uses only Lease and ClockSkew of the options. [Store.Close] frees it.
func NewStore(config *rest.Config, namespace string, opts *Options) (*Store, error) {
	o := *cmp.Or(opts, new(Options))
	invalid := option.Set{option.Lease(&o.Lease).WithLimits(0, 0), option.ClockSkew(&o.ClockSkew)}.Complete()
	switch {
	case config == nil || config.Host == "":
		return nil, errclass.Invalid("the rest.Config is nil or has no Host")
	case !objectName().MatchString(namespace) || strings.Contains(namespace, ".") || len(namespace) > 63:
		return nil, errclass.Invalid("the namespace is %q; it must have 1 to 63 lower-case letters, digits and inner dashes", namespace)
	case invalid != nil:
		return nil, invalid
	}
	c, err := newClient(config, namespace, o.Lease)
	if err != nil {
		return nil, errclass.Invalid("the rest.Config is not usable: %w", err)
	}
	s := &Store{client: c, leases: "/apis/coordination.k8s.io/v1/namespaces/" + namespace + "/leases", skew: o.ClockSkew, seen: new(seenLeases)}
	s.updates.Store(namespace == systemNamespace && isSystemAccount(config))
	return s, nil
}

// Close closes the store's connections, and kills a login plugin that still runs.
func (s *Store) Close() error {
	s.client.close()
	return nil
}

// Location implements [record.Locator].
func (s *Store) Location() string {
	c := s.client
	return "namespace " + c.namespace + " at " + c.server.Host + strings.TrimSuffix(c.server.Path, "/")
}

// ClockError implements [record.InexactClock]. The Date header has whole seconds.
func (s *Store) ClockError() (resolution, skew time.Duration) { return time.Second, s.skew }

// DefaultSkew implements [record.AdjustableSkew].
func (*Store) DefaultSkew() time.Duration { return option.ClockSkew(nil).Default }

// MaxValueSize returns the length of the longest value that fits into a Lease.
func (s *Store) MaxValueSize() int { return maxValue }

// Read implements [record.Store]. A get without a resourceVersion is a linearizable read of etcd.
func (s *Store) Read(ctx context.Context, key string) (record.Record, error) {
	var l lease
	now, err := s.client.call(ctx, request{verb: "get", path: s.leases + "/" + leaseName(key)}, s.into(&l))
	if errors.Is(err, errNoLease) {
		return record.Record{Now: now}, nil
	} else if err != nil {
		return record.Record{}, err
	}
	r, err := l.record()
	r.Now = now
	return r, err
}

// Swap implements [record.Store]. It keeps the fields that other programs have written.
func (s *Store) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	if len(next.Value) > maxValue {
		return record.Record{}, false, fmt.Errorf("the Lease %q has no room for more holders and waiters", leaseName(key))
	}
	l, stored := newLease(key, next), new(lease)
	if len(old.Timers) > 0 && len(next.Timers) == 0 {
		l.Metadata.Annotations[timersAnnotation] = "" // A patch keeps what it does not name.
	}
	var now time.Time
	var err error
	switch {
	case old.Version == 0:
		if err = s.checkWritable(ctx, l.Metadata.Name); err == nil {
			now, err = s.client.call(ctx, request{verb: "create", path: s.leases, body: l}, s.into(stored))
		}
	case old.Tag == "": // Without a resourceVersion the write would be unconditional.
		return record.Record{}, false, nil
	default:
		l.Metadata.ResourceVersion = old.Tag
		now, err = s.modify(ctx, l, stored)
	}
	if errors.Is(err, errConflict) || errors.Is(err, errNoLease) {
		return record.Record{}, false, nil
	}
	return record.Record{Now: now, Tag: stored.Metadata.ResourceVersion}, err == nil, err
}

// Watch implements [record.Watcher].
func (s *Store) Watch(ctx context.Context, key string, from record.Record, changed func(record.Record)) error {
	err := s.watch(ctx, key, from.Tag, changed)
	if errors.Is(err, errTooOld) { // A watch without a version begins with the current state, if the Lease exists.
		changed(record.Record{})
		err = s.watch(ctx, key, "", changed)
	}
	if errors.Is(err, errMoved) {
		return nil
	}
	return err
}

func (s *Store) watch(ctx context.Context, key, version string, changed func(record.Record)) error {
	req := request{verb: "watch", path: s.leases, query: url.Values{
		"watch": {"true"}, "fieldSelector": {"metadata.name=" + leaseName(key)}, "resourceVersion": {version},
	}}
	reply, err := s.client.send(ctx, req)
	if err != nil {
		return err
	}
	defer reply.Body.Close()
	for events := json.NewDecoder(reply.Body); ; {
		var event struct {
			Type   string
			Object json.RawMessage
		}
		if err := events.Decode(&event); errors.Is(err, io.EOF) {
			return nil // The server ends each watch after 30 to 60 minutes.
		} else if err != nil {
			return err
		}
		var l lease
		var r record.Record // It stays zero for a Lease that was deleted or is damaged.
		switch event.Type {
		case "ERROR":
			err := s.client.statusError(req, http.StatusInternalServerError, event.Object)
			if !errors.Is(err, errTooOld) { // For example, this server's cache is behind.
				s.client.conns.leave(nil)
			}
			return err
		case "ADDED", "MODIFIED":
			if json.Unmarshal(event.Object, s.into(&l)) == nil {
				r, _ = l.record()
			}
		}
		changed(r)
	}
}

// find returns the records of the Leases that have the label selector and for which keep returns true.
// It leaves out damaged ones.
func (s *Store) find(ctx context.Context, selector string, keep func(key string, r record.Record) bool) (map[string]record.Record, error) {
	found := make(map[string]record.Record)
	err := s.eachPage(ctx, selector, keep, func(page map[string]record.Record) error {
		maps.Copy(found, page)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return found, nil
}

// eachPage is find, but passes the records of each page to use before it asks for the next page.
func (s *Store) eachPage(ctx context.Context, selector string, keep func(key string, r record.Record) bool, use func(map[string]record.Record) error) error {
	for query := (url.Values{"labelSelector": {selector}, "limit": {"500"}}); ; {
		var page struct {
			Metadata struct{ Continue string }
			Items    []lease
		}
		now, err := s.client.call(ctx, request{verb: "list", path: s.leases, query: query}, &page)
		if err != nil {
			return err
		}
		found := make(map[string]record.Record)
		for _, l := range page.Items {
			key, ours := l.key()
			if r, err := l.record(); ours && err == nil && keep(key, r) {
				r.Now = now
				found[key] = r
			}
		}
		if err := use(found); err != nil || page.Metadata.Continue == "" {
			return err
		}
		query.Set("continue", page.Metadata.Continue)
	}
}

// List implements [record.Lister]. It also returns our Leases that only another program holds.
func (s *Store) List(ctx context.Context, prefix string) (map[string]record.Record, error) {
	return s.find(ctx, kindLabel+"="+kindOf(prefix), func(key string, r record.Record) bool {
		return strings.HasPrefix(key, prefix) && !strings.HasPrefix(key, record.InternalKeys) && (len(r.Value) > 0 || r.Holder.Identity != "")
	})
}

// Scan implements [record.Scanner]. It returns all records at once, because Leases are not sorted by key.
func (s *Store) Scan(ctx context.Context, after string, below uint64) (map[string]record.Record, error) {
	return s.find(ctx, kindLabel, func(key string, r record.Record) bool { return key > after && len(r.Value) > 0 && r.Version < below })
}

// Sweep implements [record.Sweeper]. It spares a Lease that another program holds, or that has changed
// since it was listed.
func (s *Store) Sweep(ctx context.Context, below uint64) (deleted int, err error) {
	unused := func(_ string, r record.Record) bool {
		return len(r.Value) == 0 && r.Holder.Identity == "" && r.Version < below
	}
	// The whole list may take longer than a sweep has, so each page is deleted at once.
	err = s.eachPage(ctx, kindLabel, unused, func(page map[string]record.Record) error {
		n, err := s.deleteAll(ctx, page)
		deleted += n
		return err
	})
	return deleted, err
}

// parallelDeletes is how many deletions a sweep has in flight. One cannot keep up with concurrent callers.
const parallelDeletes = 16

// deleteAll deletes the Leases that still are as they were read. It stops after the batch in which one fails.
func (s *Store) deleteAll(ctx context.Context, records map[string]record.Record) (deleted int, failure error) {
	for batch := range slices.Chunk(slices.Collect(maps.Keys(records)), parallelDeletes) {
		errs := make([]error, len(batch))
		var requests sync.WaitGroup
		for i, key := range batch {
			requests.Go(func() {
				options := map[string]any{"preconditions": map[string]string{"resourceVersion": records[key].Tag}}
				_, errs[i] = s.client.call(ctx, request{verb: "delete", path: s.leases + "/" + leaseName(key), body: options}, new(struct{}))
			})
		}
		requests.Wait()
		for _, err := range errs {
			switch {
			case err == nil:
				deleted++
			case !errors.Is(err, errConflict) && !errors.Is(err, errNoLease):
				failure = err
			}
		}
		if failure != nil {
			break
		}
	}
	return deleted, failure
}
