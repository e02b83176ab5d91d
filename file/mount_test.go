package file

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/distlock/distlock-go/core"
)

// A mount whose locks stay on one machine, or may, works there. Check warns of it, unless the user
// says that there is only one machine.
func TestMountWithLocalLocks(t *testing.T) {
	for _, mount := range []struct{ kind, options, warning string }{
		{"nfs", "rw,vers=3,nolock", "mounted with nolock"},
		{"fuse.sshfs", "rw", "may exclude nobody"},
		{"nfs4", "rw,local_lock=none", ""},
	} {
		for _, singleHost := range []bool{false, true} {
			var reported atomic.Bool
			p := provider(t, t.TempDir(), &Options{SingleHost: singleHost, Observer: core.ObserverFunc(func(_ context.Context, e core.Event) {
				reported.CompareAndSwap(false, errors.Is(e.Err, ErrLocalLocks))
			})})
			p.store.Dir.FSType = func(string) string { return mount.kind }
			p.store.Dir.Mount = func(string) (string, string) { return mount.kind, mount.options }
			release(t, try(t, p.NewLock("a")))
			if reported.Load() != (mount.kind == "nfs" && !singleHost) {
				t.Errorf("%s with SingleHost %v: the observer was told: %v", mount.kind, singleHost, reported.Load())
			}
			if got := warning(t, p, "single_host=true"); (got == "") != (singleHost || mount.warning == "") || !singleHost && !strings.Contains(got, mount.warning) {
				t.Errorf("%s with SingleHost %v: the warning is %q", mount.kind, singleHost, got)
			}
		}
	}
}

// warning returns the warning of Check that contains text, or "".
func warning(t *testing.T, p *Provider, text string) string {
	t.Helper()
	report, err := p.Check(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if i := slices.IndexFunc(report.Warnings, func(w string) bool { return strings.Contains(w, text) }); i >= 0 {
		return report.Warnings[i]
	}
	return ""
}
