package postgres_test

import (
	"errors"
	"fmt"
	"runtime"
	"testing"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/postgres"
)

func mustAcquire(t *testing.T, l core.Lock) core.Handle {
	t.Helper()
	h, err := l.Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { runtime.KeepAlive(h) }) // The garbage collector would release the hold of a dropped handle.
	return h
}

func mustList(t *testing.T, p *postgres.Provider, want int) (all []core.Status) {
	t.Helper()
	eventually(t, fmt.Sprint(want, " keys are listed"), func() bool {
		var err error
		if all, err = p.List(t.Context(), ""); err != nil {
			t.Fatal(err)
		}
		return len(all) == want
	})
	return all
}

// List reports the kind while a session has asked for only one, and never a wrong kind.
func TestListReportsKinds(t *testing.T) {
	t.Parallel()
	url := database(t)
	for kind, object := range map[core.Kind]func(*postgres.Provider) core.Lock{
		core.KindLock:      func(p *postgres.Provider) core.Lock { return p.NewLock("a") },
		core.KindRWLock:    func(p *postgres.Provider) core.Lock { return core.Writer(p.NewRWLock("a")) },
		core.KindSemaphore: func(p *postgres.Provider) core.Lock { return p.NewSemaphore("a", 1) },
	} {
		p := openAt(t, url, &postgres.Options{Namespace: string(kind)})
		mustAcquire(t, object(p))
		if st := mustList(t, p, 1)[0]; st.Kind != kind {
			t.Errorf("a %s is listed as %+v", kind, st)
		}
		// The last statement was prepared while the session had only locks.
		for _, l := range []core.Lock{p.NewLock("b"), core.Writer(p.NewRWLock("b")), p.NewLock("c")} {
			mustAcquire(t, l)
		}
		for _, st := range mustList(t, p, 4) {
			if st.Kind != "" {
				t.Errorf("a session with several kinds is listed as %+v", st)
			}
		}
		if err := p.Close(); err != nil {
			t.Fatal(err)
		}
		mustList(t, openAt(t, url, nil), 0)
	}
}

// The age of a hold is known after a wait, and unknown once an old session has done something else.
func TestListReportsAges(t *testing.T) {
	t.Parallel()
	url := database(t)
	p, c := openAt(t, url, nil), adminAt(t, url)
	query[string](t, c, "select pg_advisory_lock($1)::text", postgres.LockKey("", "a"))
	granted := make(chan error, 1)
	var h core.Handle
	go func() {
		var err error
		h, err = p.NewLock("a").Acquire(t.Context())
		granted <- err
	}()
	eventually(t, "the session has waited for a second", func() bool {
		return query[bool](t, c, `select exists (select from pg_stat_activity where datname = current_database()
			and wait_event = 'advisory' and backend_start < now() - interval '1 second')`)
	})
	released := query[int64](t, c, "select (extract(epoch from now()) * 1000)::int8 - 1 from pg_advisory_unlock_all()")
	if err := <-granted; err != nil {
		t.Fatal(err)
	}
	if since := mustList(t, p, 1)[0].Holders[0].Since; since.UnixMilli() < released {
		t.Errorf("a lock that was granted after %d ms is held since %v", released, since)
	}
	other := mustAcquire(t, p.NewLock("b"))
	for _, st := range mustList(t, p, 2) {
		if !st.Holders[0].Since.IsZero() {
			t.Errorf("an age that cannot be known: %+v", st)
		}
	}
	if err := errors.Join(h.Release(t.Context()), other.Release(t.Context())); err != nil {
		t.Error(err)
	}
}

// Inspect, OtherHolds and Break accept the names that List returns, with every key scheme.
func TestListedNamesAreAccepted(t *testing.T) {
	t.Parallel()
	url := database(t)
	for _, scheme := range []postgres.KeyScheme{postgres.Hashed, postgres.Medallion, postgres.Raw} {
		p := openAt(t, url, &postgres.Options{Keys: scheme})
		held := []core.Handle{mustAcquire(t, p.NewLock("-1,2")), mustAcquire(t, core.Reader(p.NewRWLock("-3")))}
		all := mustList(t, p, 2)
		for i, st := range all {
			if found, err := p.Inspect(t.Context(), st.Name); err != nil || len(found) != 1 || len(found[0].Holders) != 1 {
				t.Errorf("Inspect(%q) = %+v, %v", st.Name, found, err)
			}
			if others, err := p.OtherHolds(t.Context(), st.Kind, st.Name); err != nil || len(others) != 1 || others[0].Name != all[1-i].Name {
				t.Errorf("OtherHolds(%q) = %+v, %v", st.Name, others, err)
			}
		}
		if n, err := p.Break(t.Context(), all[0].Kind, all[0].Name); n != 1 || err != nil {
			t.Fatalf("Break(%q) = %d, %v", all[0].Name, n, err)
		}
		for _, h := range held {
			<-h.Done()
		}
		mustList(t, p, 0)
	}
}

// A lock whose name looks like a key is that lock, and the holder of the key is left alone.
func TestANameTakesPrecedenceOverAKey(t *testing.T) {
	t.Parallel()
	p, q := open(t, nil), open(t, nil)
	name := fmt.Sprint("key ", postgres.LockKey("", t.Name()))
	named, keyed := mustAcquire(t, p.NewLock(name)), mustAcquire(t, q.NewLock(t.Name()))
	if n, err := q.Break(t.Context(), core.KindLock, name); n != 1 || err != nil {
		t.Fatalf("Break = %d, %v", n, err)
	}
	<-named.Done()
	if err := keyed.Release(t.Context()); err != nil {
		t.Error(err)
	}
}
