//go:build linux

package fswatch

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"os"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// A Watcher watches files with one inotify instance, of which each user has few (128 by
// default), and one goroutine in the runtime's poller.
type Watcher struct {
	fd   int
	file *os.File // the same, in the runtime's poller
	done chan struct{}
	due  time.Time // the read deadline: when the next repeat is due

	mu      sync.Mutex
	shut    bool             // fd is closed, and its number may have been reused
	watches map[int][]*Watch // by watch descriptor: one inode may be open twice
	repeats repeatSet
}

const (
	changed = unix.IN_ATTRIB | unix.IN_MOVE_SELF | unix.IN_DELETE_SELF
	closed  = unix.IN_CLOSE_WRITE | unix.IN_CLOSE_NOWRITE
	freed   = unix.IN_ACCESS | closed
)

// New returns a watcher. Its Close ends it.
func New() (*Watcher, error) {
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("inotify: %w", err)
	}
	w := &Watcher{
		fd:      fd,
		file:    os.NewFile(uintptr(fd), "inotify"),
		done:    make(chan struct{}),
		watches: make(map[int][]*Watch),
		repeats: make(repeatSet),
	}
	go w.run()
	return w, nil
}

// Add watches an open file for Changed. notify must not block. It is called by one
// goroutine, and never after Close has returned.
func (w *Watcher) Add(fd int, path string, notify func(Event)) (*Watch, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.shut {
		return nil, os.ErrClosed
	}
	watch := &Watch{watcher: w, fd: fd, path: path, notify: notify}
	// IN_MASK_ADD keeps the events that other watches of the same inode have asked for.
	id, err := w.setMask(watch, changed|unix.IN_MASK_ADD)
	if err != nil {
		return nil, err
	}
	watch.id = id
	w.watches[id] = append(w.watches[id], watch)
	return watch, nil
}

// setMask sets the events that the kernel reports for a file. The descriptor is certain to
// name the right inode. The path, which is the fallback for a system without /proc, may
// name another one by now; the caller notices that when it verifies the file after adding
// the watch.
func (w *Watcher) setMask(watch *Watch, mask uint32) (int, error) {
	id, err := unix.InotifyAddWatch(w.fd, "/proc/self/fd/"+strconv.Itoa(watch.fd), mask)
	if errors.Is(err, unix.ENOENT) {
		id, err = unix.InotifyAddWatch(w.fd, watch.path, mask)
	}
	if err != nil {
		return 0, fmt.Errorf("inotify: watch: %w", err)
	}
	return id, nil
}

// Listen turns Freed events on or off.
func (wt *Watch) Listen(on bool) error {
	w := wt.watcher
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.shut {
		return os.ErrClosed
	}
	// All watches of one inode share the kernel's mask, which must cover what any of them needs.
	was := w.mask(wt.id)
	wt.listen = on
	if mask := w.mask(wt.id); mask != was {
		_, err := w.setMask(wt, mask)
		return err
	}
	return nil
}

// mask returns the events that the watches of an inode need.
func (w *Watcher) mask(id int) uint32 {
	if slices.ContainsFunc(w.watches[id], func(watch *Watch) bool { return watch.listen }) {
		return changed | freed
	}
	return changed
}

// Remove ends the watch. A call of notify may still be in progress.
func (wt *Watch) Remove() {
	w := wt.watcher
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.repeats, wt)
	rest := slices.DeleteFunc(w.watches[wt.id], func(other *Watch) bool { return other == wt })
	if len(rest) > 0 { // Another open of the same inode still needs the kernel's watch.
		w.watches[wt.id] = rest
		return
	}
	delete(w.watches, wt.id)
	if !w.shut {
		_, _ = unix.InotifyRmWatch(w.fd, uint32(wt.id))
	}
}

// Close stops the watcher and waits for notify to return. Its watches end too, and no
// longer use its descriptor, whose number may soon be reused.
func (w *Watcher) Close() error {
	w.mu.Lock()
	w.shut = true
	w.mu.Unlock()
	err := w.file.Close()
	<-w.done
	return err
}

// run delivers the kernel's events until the watcher is closed. The read deadline serves as the timer for the
// events that are repeated after a close of a file.
func (w *Watcher) run() {
	defer close(w.done)
	buf := make([]byte, 4<<10) // 256 events; the kernel keeps the others.
	for {
		n, err := w.file.Read(buf)
		expired := errors.Is(err, os.ErrDeadlineExceeded)
		switch {
		case err == nil:
			w.dispatch(buf[:n])
		case !expired:
			return // Closed.
		}
		w.repeat(expired)
	}
}

// repeat sends the repeats that are due, and sets the read deadline for the next. An
// expired deadline is set again even if it is unchanged: it may have expired a moment
// early, and no read succeeds until it is set.
func (w *Watcher) repeat(expired bool) {
	w.mu.Lock()
	watches := w.repeats.take(time.Now())
	due := w.repeats.next()
	w.mu.Unlock()
	for _, watch := range watches {
		watch.notify(Freed)
	}
	if expired || !due.Equal(w.due) {
		w.due = due
		_ = w.file.SetReadDeadline(due)
	}
}

// dispatch delivers the events in buf; see inotify(7) for their format.
func (w *Watcher) dispatch(buf []byte) {
	for len(buf) >= unix.SizeofInotifyEvent {
		id := int(int32(binary.NativeEndian.Uint32(buf)))
		mask := binary.NativeEndian.Uint32(buf[4:])
		length := int(binary.NativeEndian.Uint32(buf[12:]))
		buf = buf[unix.SizeofInotifyEvent+length:]
		watches, what := w.route(id, mask)
		for _, watch := range watches {
			watch.notify(what)
		}
		if len(watches) > 0 {
			runtime.Gosched() // Let the woken waiters run before the next event is read.
		}
	}
}

// route translates the kernel's event for a watch descriptor, and returns the watches that want it. The kernel
// reports the close of a file just before it releases the file's lock, so a woken waiter may try too early.
// Therefore route also schedules repeats of a close event.
func (w *Watcher) route(id int, mask uint32) ([]*Watch, Event) {
	if mask&(unix.IN_UNMOUNT|unix.IN_IGNORED) != 0 { // The watch has ended, so the file may be gone.
		mask |= changed
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	watches := slices.Clone(w.watches[id])
	if mask&unix.IN_Q_OVERFLOW != 0 { // The lost events may have been anything, for any file.
		watches = slices.Concat(slices.Collect(maps.Values(w.watches))...)
		mask = changed | unix.IN_ACCESS
	}
	if mask&closed != 0 {
		w.repeats.add(watches...)
	}
	what := eventOf(mask)
	if what&Changed == 0 { // Freed alone is only for those who have asked for it.
		watches = slices.DeleteFunc(watches, func(watch *Watch) bool { return !watch.listen })
	}
	return watches, what
}
