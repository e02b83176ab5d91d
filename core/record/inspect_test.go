package record_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// A restrictedStore denies the keys that begin with some letters. It can neither list nor sweep.
type restrictedStore struct {
	record.Store
	denied string
	asked  string // the first letter of each key that was read
}

func (s *restrictedStore) Read(ctx context.Context, key string) (record.Record, error) {
	s.asked += key[:1]
	if strings.Contains(s.denied, key[:1]) {
		return record.Record{}, record.ErrDenied
	}
	return s.Store.Read(ctx, key)
}

func TestDenialCountsOnlyAfterAnAllowedRead(t *testing.T) {
	for denied, want := range map[string]string{"l": "lrsl", "r": "lrs", "lrs": "lrs"} {
		s := &restrictedStore{Store: new(recordtest.Memory), denied: denied}
		_, err := open(t, s, record.Options{}).Inspect(t.Context(), "a")
		if s.asked != want || (err != nil) != (denied == "lrs") {
			t.Errorf("without %q: %v after the reads %q", denied, err, s.asked)
		}
	}
}

func TestPlainStoreNeitherListsNorSweeps(t *testing.T) {
	p := open(t, new(restrictedStore), record.Options{})
	if _, err := p.List(t.Context(), ""); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("List: %v", err)
	}
	if _, err := p.Sweep(t.Context()); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("Sweep: %v", err)
	}
}

func TestListComparesAPrefixThatIsLongerThanAKey(t *testing.T) {
	p := open(t, new(recordtest.Memory), record.Options{})
	long := strings.Repeat("x", 300)
	defer release(t, acquire(t, p.NewLock(long+"a")))
	if all, err := p.List(t.Context(), long+"b"); len(all) != 0 || err != nil {
		t.Errorf("%d locks, %v", len(all), err)
	}
}
