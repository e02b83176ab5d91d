package core_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

func TestElectionTellsWhoLeads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		p, q := open(t, &memory.Options{Server: server}), open(t, &memory.Options{Server: server})
		a, b := core.NewElection(p.NewLock("leader"), "a:80"), core.NewElection(q.NewLock("leader"), "b:80")
		told := func(want string) {
			t.Helper()
			for _, e := range []*core.Election{a, b} {
				word, err := e.Leader(t.Context())
				if err != nil || word.Text != want || (word.Token == 0) != (want == "") {
					t.Errorf("the leader is told as %+v, %v; want %q", word, err, want)
				}
			}
		}
		leads := func(e *core.Election, want bool) {
			t.Helper()
			if h := e.Leading(); (h != nil) != want {
				t.Errorf("Leading is %v; want one: %v", h, want)
			}
		}
		told("")
		leads(a, false)
		over, resign := make(chan error, 2), make(chan struct{})
		for _, e := range []*core.Election{a, b} {
			go func() {
				over <- e.Run(t.Context(), func(ctx context.Context) error {
					select {
					case <-resign:
						return nil
					case <-ctx.Done():
						return ctx.Err()
					}
				})
			}()
			synctest.Wait()
		}
		told("a:80")
		leads(a, true)
		leads(b, false)
		lose(t, p, "leader")
		synctest.Wait()
		told("b:80")
		leads(a, false)
		leads(b, true)
		time.Sleep(time.Second)
		resign <- struct{}{}
		synctest.Wait()
		told("a:80")
		resign <- struct{}{}
		for range 2 {
			if err := <-over; err != nil {
				t.Errorf("Run returned %v", err)
			}
		}
		told("")
		leads(a, false)
		leads(b, false)
	})
}

// A lock whose word serves something else, or that has none, is refused before anybody
// leads; who tells nothing of itself needs no word.
func TestElectionThatCannotTell(t *testing.T) {
	p := open(t, nil)
	err := core.Once(t.Context(), p.NewLock("report"), midnight, func(context.Context) error { return nil })
	if err != nil {
		t.Fatal(err)
	}
	for name, test := range map[string]struct {
		lock core.Lock
		as   string
		want error
	}{
		"the lock of a job": {p.NewLock("report"), "a:80", core.ErrInvalid},
		"no word":           {p.NewSemaphore("a", 1), "a:80", errors.ErrUnsupported},
		"too long":          {p.NewLock("a"), strings.Repeat("x", core.MaxWord), core.ErrInvalid},
		"nothing to tell":   {p.NewSemaphore("a", 1), "", nil},
	} {
		ran := false
		err := core.NewElection(test.lock, test.as).Run(t.Context(), func(context.Context) error { ran = true; return nil })
		if !errors.Is(err, test.want) || test.want == nil && err != nil || ran != (test.want == nil) {
			t.Errorf("%s: fn ran %v, and Run returned %v", name, ran, err)
		}
	}
}

// A standby is refused at its start, while another process leads.
func TestElectionRefusesBeforeItCampaigns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, nil)
		if err := core.Once(t.Context(), p.NewLock("report"), midnight, func(context.Context) error { return nil }); err != nil {
			t.Fatal(err)
		}
		for name, test := range map[string]struct {
			lock core.Lock
			as   string
			want error
		}{
			"the lock of a job": {p.NewLock("report"), "a:80", core.ErrInvalid},
			"no value":          {p.NewSemaphore("a", 1), "a:80", errors.ErrUnsupported},
			"too long":          {p.NewLock("a"), strings.Repeat("x", core.MaxWord), core.ErrInvalid},
			"not UTF-8":         {p.NewLock("b"), "\xff", core.ErrInvalid},
		} {
			h, err := test.lock.Acquire(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			if err := core.NewElection(test.lock, test.as).Run(ctx, nil); !errors.Is(err, test.want) {
				t.Errorf("%s: Run returned %v, want %v", name, err, test.want)
			}
			cancel()
			h.Release(t.Context())
		}
	})
}

// A leader that tells nothing clears what a dead leader has left, and no other value.
func TestElectClearsADeadLeader(t *testing.T) {
	for before, want := range map[string]string{"2 old-host:80": "", "checkpoint 17": "checkpoint 17"} {
		l := open(t, nil).NewLock("leader")
		err := core.Do(t.Context(), l, func(ctx context.Context) error { return core.Held(ctx).(core.WordWriter).WriteWord(ctx, before) })
		if err != nil {
			t.Fatal(err)
		}
		err = core.Elect(t.Context(), l, func(ctx context.Context) error {
			value, err := l.(core.WordReader).ReadWord(ctx)
			if value.Text != want {
				t.Errorf("the value %q has become %q, want %q", before, value.Text, want)
			}
			return err
		})
		if err != nil {
			t.Error(err)
		}
	}
}
