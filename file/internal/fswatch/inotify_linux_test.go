package fswatch

import (
	"encoding/binary"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// A log collects events.
type log struct {
	mu     sync.Mutex
	events []Event
	more   chan struct{}
}

func newLog() *log { return &log{more: make(chan struct{}, 100)} }

func (l *log) add(e Event) {
	l.mu.Lock()
	l.events = append(l.events, e)
	l.mu.Unlock()
	select {
	case l.more <- struct{}{}:
	default:
	}
}

// wait waits for an event, and returns what was reported until then.
func (l *log) wait(t *testing.T, want Event) (events []Event) {
	t.Helper()
	timeout := time.After(time.Minute)
	for {
		events = append(events, l.take()...)
		if slices.ContainsFunc(events, func(e Event) bool { return e&want != 0 }) {
			return events
		}
		select {
		case <-l.more:
		case <-timeout:
			t.Fatalf("event %v was not reported", want)
		}
	}
}

// take returns what was reported since.
func (l *log) take() (events []Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	events, l.events = l.events, nil
	return events
}

type fixture struct {
	*Watcher
	path string
	fd   int
}

func watched(t *testing.T) fixture {
	t.Helper()
	w, err := New()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := w.Close(); err != nil {
			t.Error(err)
		}
	})
	path := filepath.Join(t.TempDir(), "x")
	return fixture{w, path, open(t, path)}
}

func open(t *testing.T, path string) int {
	t.Helper()
	fd, err := unix.Open(path, unix.O_RDWR|unix.O_CREAT|unix.O_CLOEXEC, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Close(fd) })
	if _, err := unix.Pwrite(fd, []byte("x"), 0); err != nil {
		t.Fatal(err)
	}
	return fd
}

func notify(t *testing.T, fd int) {
	t.Helper()
	var b [1]byte
	if _, err := unix.Pread(fd, b[:], 0); err != nil {
		t.Fatal(err)
	}
}

func add(t *testing.T, f fixture, fd int, l *log, listen bool) *Watch {
	t.Helper()
	x, err := f.Add(fd, f.path, l.add)
	if err == nil && listen {
		err = x.Listen(true)
	}
	if err != nil {
		t.Fatal(err)
	}
	return x
}

func TestChanges(t *testing.T) {
	for name, change := range map[string]func(path string) error{
		"unlink":      os.Remove,
		"rename away": func(path string) error { return os.Rename(path, path+"2") },
		"rename over": func(path string) error {
			if err := os.WriteFile(path+"2", nil, 0o600); err != nil {
				return err
			}
			return os.Rename(path+"2", path)
		},
		"rm -r": func(path string) error { return os.RemoveAll(filepath.Dir(path)) },
	} {
		t.Run(name, func(t *testing.T) {
			f, l := watched(t), newLog()
			add(t, f, f.fd, l, false)
			if err := change(f.path); err != nil {
				t.Fatal(err)
			}
			l.wait(t, Changed)
		})
	}
}

func TestFreedOnlyForListeners(t *testing.T) {
	f, l, quiet := watched(t), newLog(), newLog()
	x := add(t, f, f.fd, l, true)
	other := open(t, f.path)
	y := add(t, f, other, quiet, false) // The same inode, by another descriptor.
	notify(t, other)
	l.wait(t, Freed)
	y.Remove()
	notify(t, f.fd)
	l.wait(t, Freed)
	if err := x.Listen(false); err != nil {
		t.Fatal(err)
	}
	// Events come in order: the notification must not be among those before the unlink.
	notify(t, f.fd)
	if err := os.Remove(f.path); err != nil {
		t.Fatal(err)
	}
	for _, e := range append(l.wait(t, Changed), quiet.take()...) {
		if e&Freed != 0 {
			t.Error("Freed was reported without a call of Listen")
		}
	}
}

// A close is reported before the lock is free, so it is reported again, and then no more.
func TestCloseIsRepeated(t *testing.T) {
	f, l := watched(t), newLog()
	add(t, f, f.fd, l, true)
	fd, err := unix.Open(f.path, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := unix.Close(fd); err != nil {
		t.Fatal(err)
	}
	pending := func() bool {
		f.mu.Lock()
		defer f.mu.Unlock()
		return len(f.repeats) > 0
	}
	events := l.wait(t, Freed) // On a busy machine, these are already all.
	for len(events) < 2 || pending() {
		events = append(events, l.wait(t, Freed)...)
	}
	if events = append(events, l.take()...); len(events) > 1+len(repeatDelays) {
		t.Errorf("one close was reported %d times", len(events))
	}
}

func TestRemoveStopsEvents(t *testing.T) {
	f, l := watched(t), newLog()
	x := add(t, f, f.fd, l, true)
	x.Remove()
	second := open(t, filepath.Join(filepath.Dir(f.path), "y"))
	m := newLog()
	add(t, f, second, m, true)
	notify(t, f.fd)
	notify(t, second)
	m.wait(t, Freed)
	if events := l.take(); len(events) > 0 {
		t.Errorf("%v was reported of a file that is not watched", events)
	}
}

// A watch that is removed after the watcher was closed does not touch another one
// that has got the number of its descriptor.
func TestRemoveAfterClose(t *testing.T) {
	w, err := New()
	if err != nil {
		t.Fatal(err)
	}
	path, l := filepath.Join(t.TempDir(), "x"), newLog()
	f := fixture{w, path, open(t, path)}
	x := add(t, f, f.fd, newLog(), true)
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	other := watched(t)
	if other.Watcher.fd != w.fd {
		t.Skip("the new watcher got another descriptor number")
	}
	add(t, other, other.fd, l, true)
	if err := x.Listen(false); err == nil {
		t.Error("a closed watcher accepts Listen")
	}
	if _, err := w.Add(f.fd, f.path, func(Event) {}); err == nil {
		t.Error("a closed watcher accepts Add")
	}
	x.Remove()
	notify(t, other.fd)
	l.wait(t, Freed)
}

// If the kernel had to drop events, every watch gets every event.
func TestOverflowNotifiesAll(t *testing.T) {
	f, l := watched(t), newLog()
	add(t, f, f.fd, l, false)
	var ev [unix.SizeofInotifyEvent]byte
	binary.NativeEndian.PutUint32(ev[:], math.MaxUint32) // of no watch
	binary.NativeEndian.PutUint32(ev[4:], unix.IN_Q_OVERFLOW)
	f.dispatch(ev[:])
	l.wait(t, Freed)
	f.dispatch(ev[:])
	l.wait(t, Changed)
}
