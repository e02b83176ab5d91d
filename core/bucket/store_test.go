package bucket

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

func TestMain(m *testing.M) { locktest.Main(locktest.Tidy(m), nil) }

// A server is a Bucket in memory.
type server struct {
	software string
	defect   string
	latency  time.Duration
	interval time.Duration // between two writes of an object
	busyAt   int           // This request gets a 503; 0: none.
	diesAt   int           // This request gets no reply, and later ones do not arrive; 0: none.

	mu       sync.Mutex
	objects  map[string]Object
	requests int
}

func newServer() *server { return &server{objects: make(map[string]Object)} }

func (s *server) serve(ctx context.Context, f func() error) error {
	if s.latency > 0 {
		time.Sleep(s.latency)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests++
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case s.requests == s.busyAt:
		return StatusError(503, "", "")
	case s.diesAt == 0 || s.requests < s.diesAt:
		return f()
	case s.requests == s.diesAt:
		f()
	}
	return errors.New("no reply")
}

func (s *server) Get(ctx context.Context, path string) (Object, error) {
	var o Object
	if err := s.serve(ctx, func() error { o = s.objects[path]; return nil }); err != nil {
		return Object{}, err
	}
	if s.defect == "weak tags" && o.Tag != "" {
		o.Tag = "W/" + o.Tag
	}
	o.Now = time.Now().Truncate(time.Second)
	o.Server = s.software
	return o, nil
}

func (s *server) Put(ctx context.Context, path, tag string, body []byte) (o Object, err error) {
	err = s.serve(ctx, func() error {
		old, exists := s.objects[path]
		ignored := map[string]bool{"create": tag == "", "replace": tag != "" && exists, "missing": !exists}[s.defect]
		switch {
		case time.Since(old.Modified) < s.interval:
			return StatusError(429, "", "")
		case old.Tag != tag && !ignored, s.defect == "never" && tag != "":
			return ErrCondition
		case s.defect == "two steps":
			s.mu.Unlock()
			time.Sleep(time.Millisecond)
			s.mu.Lock()
		}
		o = Object{Tag: fmt.Sprintf("%x", sha256.Sum256(body)), Body: body, Modified: time.Now(), Now: time.Now().Truncate(time.Second)}
		s.objects[path] = o
		return nil
	})
	return o, err
}

func (s *server) Delete(ctx context.Context, path, tag string) error {
	return s.serve(ctx, func() error {
		mismatch := s.objects[path].Tag != strings.TrimPrefix(tag, "W/") && s.defect != "delete"
		if mismatch || s.defect == "never deletes" {
			return ErrCondition
		}
		delete(s.objects, path)
		return nil
	})
}

func (s *server) List(ctx context.Context, prefix, cursor string) (page []Entry, next string, err error) {
	err = s.serve(ctx, func() error {
		for _, path := range slices.Sorted(maps.Keys(s.objects)) {
			if o := s.objects[path]; strings.HasPrefix(path, prefix) && path > cursor && len(page) < 3 {
				page = append(page, Entry{path, int64(len(o.Body)), o.Modified})
				next = path
			}
		}
		return nil
	})
	return page, next, err
}

func (*server) Examine(context.Context, string, *core.Report) {}
func (*server) Close()                                        {}

func (s *server) store(t testing.TB, endpoint string) *Store {
	store := NewStore(s, Place{Bucket: "b", Prefix: "p/", Endpoint: endpoint}, s.interval)
	t.Cleanup(func() { store.Close() })
	return store
}

func (s *server) provider(t *testing.T) *record.Provider {
	p, err := record.New(s.store(t, "a"), nil)
	must(t, err)
	t.Cleanup(func() { p.Close() })
	return p
}

func (s *server) count(part string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(slices.DeleteFunc(slices.Collect(maps.Keys(s.objects)), func(path string) bool { return !strings.Contains(path, part) }))
}

// create writes an unused record.
func create(t *testing.T, s *Store, key string) error {
	_, _, err := s.Swap(t.Context(), key, record.Record{}, record.Record{Version: uint64(time.Now().UnixMicro())})
	return err
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestStore(t *testing.T) {
	s := newServer()
	recordtest.Run(t, func(t testing.TB) record.Store { return s.store(t, "a") })
}

func TestServerThatIgnoresConditionsIsRefused(t *testing.T) {
	for defect, reason := range map[string]string{
		"create": "may only create", "replace": "has changed", "missing": "may only replace",
		"two steps": "may only create", "never": "condition holds", "weak tags": "latest write",
	} {
		for _, interval := range []time.Duration{0, time.Second} {
			synctest.Test(t, func(t *testing.T) {
				s := newServer()
				s.defect = defect
				s.interval = interval
				lock := s.provider(t).NewLock("a")
				if _, err := lock.Acquire(t.Context()); !errors.Is(err, errors.ErrUnsupported) || !strings.Contains(err.Error(), reason) {
					t.Errorf("%s, interval %v: %v", defect, interval, err)
				}
				synctest.Sleep(refusalMemory / 2)
				lasting := proofOf(s.objects[s.store(t, "a").prover.path]).Refused
				if n := s.count("") - s.count("proof"); n != 0 {
					t.Errorf("%s: %d objects are left", defect, n)
				}
				s.defect = ""
				time.Sleep(refusalMemory)
				if lasting {
					_, err := s.provider(t).Check(t.Context())
					must(t, err)
				}
				_, err := lock.Acquire(t.Context())
				must(t, err)
			})
		}
	}
}

func TestConcurrentProversAndLaterProcesses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		s.interval = time.Second
		s.latency = 700 * time.Millisecond // The test outlasts the timeout of a request.
		var all sync.WaitGroup
		for i := range 8 {
			p := s.provider(t)
			all.Go(func() {
				defer p.Close()
				if h, err := p.NewLock(fmt.Sprint(i)).TryAcquire(t.Context()); h == nil {
					t.Errorf("no lock: %v", err)
				}
			})
		}
		all.Wait()
		if s.count("proof") != 1 || s.count(testPrefix) != 1 {
			t.Errorf("the objects are %q", slices.Sorted(maps.Keys(s.objects)))
		}
		s.requests = 0
		if _, err := s.provider(t).NewLock("a").Acquire(t.Context()); err != nil || s.requests != 3 {
			t.Errorf("the first lock took %d requests: %v", s.requests, err)
		}
	})
}

func TestProverDiesAtEachRequest(t *testing.T) {
	for _, defect := range []string{"", "create", "replace", "missing"} {
		for at := range 55 {
			synctest.Test(t, func(t *testing.T) {
				s := newServer()
				s.defect = defect
				s.diesAt = at + 1
				if err := create(t, s.store(t, "a"), "a"); defect == "" && errors.Is(err, errors.ErrUnsupported) {
					t.Errorf("request %d: an outage counts as a defect: %v", at, err)
				}
				s.diesAt = 0
				if err := create(t, s.store(t, "a"), "b"); (err == nil) != (defect == "") {
					t.Errorf("defect %q, request %d: %v", defect, at, err)
				}
			})
		}
	}
}

func TestProofDoesNotCoverAnotherServer(t *testing.T) {
	for _, change := range []string{"address", "software", "copy", "doctor"} {
		synctest.Test(t, func(t *testing.T) {
			s := newServer()
			endpoint := "a"
			must(t, create(t, s.store(t, endpoint), "a"))
			time.Sleep(time.Hour)
			s.defect = "replace"
			switch change {
			case "address":
				endpoint = "b"
			case "software":
				s.software = "other"
			case "copy":
				for path, o := range s.objects {
					o.Modified = time.Now()
					s.objects[path] = o
				}
			case "doctor":
				if _, err := s.store(t, endpoint).Examine(t.Context()); !errors.Is(err, errors.ErrUnsupported) {
					t.Errorf("Examine: %v", err)
				}
			}
			if err := create(t, s.store(t, endpoint), "b"); !errors.Is(err, errors.ErrUnsupported) {
				t.Errorf("%s: %v", change, err)
			}
		})
	}
}

func TestExaminationOutlastsARequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		must(t, create(t, s.store(t, "a"), "a"))
		s.interval = time.Second
		s.latency = 600 * time.Millisecond
		if r, err := s.provider(t).Check(t.Context()); err != nil || len(r.Warnings) > 0 {
			t.Errorf("got %+v, %v", r, err)
		}
	})
}

func TestSweepNeedsConditionalDeletes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)))
		s := newServer()
		store := s.store(t, "a")
		must(t, create(t, store, "old"))
		s.Put(t.Context(), "p/foreign.lock", "", make([]byte, headerSize))
		s.Put(t.Context(), "p/nested/foreign.lock", "", encode(record.Record{Version: 1}))
		s.Put(t.Context(), "p/"+testPrefix+"test-left", "", nil)
		time.Sleep(2 * scratchLifetime)
		must(t, create(t, store, "new"))

		s.defect = "delete"
		p := s.provider(t)
		if n, err := p.Sweep(t.Context()); n != 0 || !errors.Is(err, errors.ErrUnsupported) || s.count("old") != 1 {
			t.Errorf("Sweep returned %d, %v", n, err)
		}
		if r, err := store.Examine(t.Context()); err != nil || !strings.Contains(fmt.Sprint(r.Warnings), "condition of a delete") {
			t.Errorf("Examine returned %+v, %v", r, err)
		}

		s.defect = ""
		if n, err := p.Sweep(t.Context()); n != 1 || err != nil || s.count("old")+s.count("left") != 0 || s.count("new")+s.count("foreign") != 3 {
			t.Errorf("Sweep returned %d, %v, and left %q", n, err, slices.Sorted(maps.Keys(s.objects)))
		}
	})
}

func TestQuickReleasesUnderTheWriteLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		s.interval = time.Second
		s.latency = 50 * time.Millisecond
		lock := s.provider(t).NewLock("a")
		for range 10 {
			h, err := lock.Acquire(t.Context())
			must(t, err)
			must(t, h.Release(t.Context()))
		}
	})
}

func TestTokensAreRefreshedInTheBackground(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		issued := make(chan string, 1)
		tokens := Tokens{Login: func(ctx context.Context, workedBefore bool) (string, time.Time, error) {
			select {
			case token := <-issued:
				return token, time.Now().Add(time.Hour), nil
			case <-ctx.Done():
				return "", time.Time{}, LoginError(errors.New("hunter2"), 0, workedBefore, "")
			}
		}}
		defer tokens.Close()
		expect := func(want string) {
			t.Helper()
			if got, err := tokens.Get(t.Context()); got != want {
				t.Errorf("got %q, %v, want %q", got, err, want)
			}
		}
		if _, err := tokens.Get(t.Context()); !errors.Is(err, fs.ErrPermission) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("the first login: %v", err)
		}
		issued <- "first"
		expect("first")
		time.Sleep(58 * time.Minute)
		expect("first")
		issued <- "second"
		synctest.Wait()
		expect("second")
		time.Sleep(time.Hour)
		if _, err := tokens.Get(t.Context()); !core.Retryable(err) {
			t.Errorf("a later login: %v", err)
		}
	})
}

func TestStoredFormat(t *testing.T) {
	got := nameOf("lMy job/1_") + " " + string(encode(record.Record{Version: 258, Timers: []byte("t"), Value: []byte("v")}))
	if want := "lMy_20job_2f1_5f.lock dl1\x00\x00\x00\x00\x00\x00\x01\x02\x00\x01tv"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func FuzzFormat(f *testing.F) {
	for _, seed := range []string{"a", "a_2f.lock", "a/b.lock", strings.Repeat("\xff", 208), "dl1\x00234567\x01\x00\x01tv"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, s string) {
		if key, ok := keyOf(nameOf(s)); key != s || ok == (s == "") || !strings.HasPrefix(nameOf(s), escape(s[:len(s)/2])) {
			t.Errorf("%q has the name %q", s, nameOf(s))
		}
		if key, ok := keyOf(s); ok && nameOf(key) != s {
			t.Errorf("%q has two names", key)
		}
		if r, err := decode([]byte(s)); err == nil && !bytes.Equal(encode(r), []byte(s)) {
			t.Errorf("%q is decoded as %+v", s, r)
		}
	})
}
