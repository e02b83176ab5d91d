// Package lockfile is the lock file: its format, its kernel lock, its token counter and the
// detection of its removal. It makes single attempts, and knows no order among waiters.
package lockfile

import (
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/file/internal/fswatch"
	"github.com/distlock/distlock-go/file/internal/host"
	"github.com/distlock/distlock-go/file/internal/lockdir"
	"github.com/distlock/distlock-go/file/internal/remote"
)

// Config has those of the provider's options that a Store needs.
type Config struct {
	Owner         core.Owner
	IdleFiles     int
	CheckInterval time.Duration
	Polling       bool
}

// A Store is the lock files of one provider.
type Store struct {
	Engine        *driver.Engine
	Dir           *lockdir.Dir
	Mount         *remote.Mount
	HighWaterMark *lockdir.HighWaterMark
	Files         *Cache
	Monitor       *Monitor
	Owner         *Owner
	Machine       Machine
	Boot          uint64 // host.Boot

	watcher *watcher
	tasks   driver.Tasks
}

// NewStore returns the store of a directory. It can be used until the engine is closed.
//
// If the directory is renamed, a hold on a file in it must be found lost within CheckInterval. Two delays add
// up, so each gets half of that interval: a grant may rely on an earlier check of the path, and the Monitor
// finds the loss only at its next scan. With 2 s, the old file is granted for less than 1 s after the rename,
// and each such grant, or any earlier one, is found lost within 1 s more.
func NewStore(engine *driver.Engine, dir *lockdir.Dir, cfg Config) *Store {
	origin := host.Origin()
	pathMaxAge := max(cfg.CheckInterval/2, time.Nanosecond) // also the period of the Monitor, which must not be 0
	s := &Store{
		Engine:        engine,
		Dir:           dir,
		Mount:         &remote.Mount{IsLocal: dir.IsLocal, Engine: engine, SingleHost: dir.SingleHost},
		HighWaterMark: lockdir.NewHighWaterMark(engine.Context(), dir),
		Files:         newCache(dir, cfg.IdleFiles, pathMaxAge),
		Owner:         newOwner(cfg.Owner, origin),
		Machine:       Machine{core.ThisProcess().Host, origin},
		Boot:          host.Boot(),
	}
	dir.CloseIdle = s.Files.CloseIdle
	s.Monitor = &Monitor{WakeInterval: 10 * time.Second, files: s.Files, tasks: &s.tasks, stop: engine.Context().Done()}
	s.watcher = &watcher{files: s.Files, tasks: &s.tasks, observer: engine, disabled: cfg.Polling}
	return s
}

// AddWaiter has w woken by the events of a file, and reports whether those are enough; if not,
// w must poll. A page that is not mapped gets no events, because each access reads the file,
// which would wake all waiters, including the one that reads, for ever.
func (s *Store) AddWaiter(lf *File, w Waiter) bool {
	defer s.Monitor.start()
	lf.mu.Lock()
	defer lf.mu.Unlock()
	s.watcher.watch(lf)
	lf.waiters = append(lf.waiters, w)
	if !lf.Page.Mapped() || lf.watch == nil {
		return false
	}
	return lf.watch.Listen(true) == nil && fswatch.ReportsClose
}

// Close stops the goroutines and closes the files. The engine must be closed first.
func (s *Store) Close() error {
	err := s.watcher.close()
	s.tasks.Close()
	s.Files.CloseIdle()
	s.HighWaterMark.Close()
	return err
}
