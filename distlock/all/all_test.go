package all

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/internal/catalog"
)

// The backend itself refuses each of these URLs, without any I/O.
func TestEverySchemeIsKnown(t *testing.T) {
	for i, b := range catalog.Backends() {
		scheme := schemes()[i]
		if !slices.Equal(scheme.Names, b.Schemes) {
			t.Errorf("%s has the schemes %q, and the catalog says %q", b.Name, scheme.Names, b.Schemes)
		}
		if _, err := scheme.ParseURL(b.Example); err != nil {
			t.Errorf("%s: %v", b.Example, err)
		}
		for _, name := range b.Schemes {
			_, err := Open(t.Context(), name+"://:hunter2@?lease=never")
			if !errors.Is(err, distlock.ErrInvalid) || strings.Contains(err.Error(), "unknown scheme") || strings.Contains(err.Error(), "hunter2") {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
	p, err := Open(t.Context(), "mem:")
	if err != nil {
		t.Fatal(err)
	}
	p.Close()
}

func TestSchemesOfTheProgramComeFirst(t *testing.T) {
	opts := &distlock.Options{Schemes: distlock.NewSchemes(leftOut("notag", "mongodb"))}
	if _, err := OpenWith(t.Context(), "mongodb:", opts); err == nil || !strings.Contains(err.Error(), "without the tag notag") {
		t.Errorf("got %v", err)
	}
}

// A variable for the user, or for the host, is not set.
func TestAnEmptyPartShowsNoPassword(t *testing.T) {
	down := locktest.Refusing(t)
	for _, url := range []string{
		"etcd://:hunter2@" + down, "etcd://app:hunter2@", "kubernetes://:hunter2@" + down, "mongodb://app:hunter2@/db",
		"mongodb://:hunter2@" + down + "/?serverSelectionTimeoutMS=10", "postgres://:hunter2@" + down, "redis://:hunter2@" + down,
	} {
		p, err := Open(t.Context(), url)
		if err == nil {
			_, err = p.NewLock("a").TryAcquire(t.Context())
			p.Close()
		}
		if err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v", url, err)
		}
	}
}
