package lockfile

import (
	"sync"
	"time"

	"github.com/distlock/distlock-go/file/internal/lockdir"
)

// maxOpening is how many goroutines may open a file at a time. A slow system call costs the
// runtime a thread, and these are slow if a thousand goroutines start at once.
const maxOpening = 4

// A Cache keeps lock files open, because opening one costs as much as several acquires. It
// has one file per name, in use or idle.
type Cache struct {
	dir        *lockdir.Dir
	maxIdle    int
	pathMaxAge time.Duration
	opening    chan struct{} // a semaphore of maxOpening

	mu      sync.Mutex
	files   map[string]*File
	idle    File // the head of a ring of the idle files, between the newest and the oldest
	numIdle int
}

func newCache(dir *lockdir.Dir, maxIdle int, pathMaxAge time.Duration) *Cache {
	c := &Cache{dir: dir, maxIdle: maxIdle, pathMaxAge: pathMaxAge, opening: make(chan struct{}, maxOpening), files: make(map[string]*File)}
	c.idle.newer = &c.idle
	c.idle.older = &c.idle
	return c
}

// Get returns the file of that name, which it opens or creates if needed. objectName is the
// name of the object if this is its main file, or "". The caller must call Put.
func (c *Cache) Get(name, objectName string) (*File, error) {
	if lf := c.lookup(name, nil); lf != nil {
		return lf, nil
	}
	opened, err := c.open(name, objectName)
	if err != nil {
		return nil, lockdir.Unavailable(err)
	}
	lf := c.lookup(name, opened)
	if lf != opened {
		opened.close() // Another goroutine was faster.
	}
	return lf, nil
}

// lookup returns the cached file with a new reference. If there is none it inserts and
// returns opened, which may be nil.
func (c *Cache) lookup(name string, opened *File) *File {
	c.mu.Lock()
	defer c.mu.Unlock()
	if lf := c.files[name]; lf != nil && !lf.retired.Load() {
		c.ref(lf)
		return lf
	}
	if opened != nil {
		c.files[name] = opened
	}
	return opened
}

// open opens or creates a lock file, checks its format and maps its page. The result has one reference, and is
// not yet in the cache.
func (c *Cache) open(name, objectName string) (*File, error) {
	c.opening <- struct{}{} // At most maxOpening files are being opened at a time.
	defer func() { <-c.opening }()
	lf := &File{Name: name, objectName: objectName, dir: c.dir, pathMaxAge: c.pathMaxAge, pathVerified: time.Now(), refs: 1}
	var err error
	lf.OS, err = c.dir.Open(name)
	if err != nil {
		return nil, err
	}
	err = CheckFormat(c.dir, lf.OS)
	if err == nil {
		lf.Page, err = MapPage(c.dir, lf.OS)
	}
	if err != nil {
		_ = lf.OS.Close()
		return nil, err
	}
	return lf, nil
}

// ref adds a reference. The mutex must be held.
func (c *Cache) ref(lf *File) {
	if lf.refs == 0 {
		c.removeIdle(lf)
	}
	lf.refs++
}

// Retain adds a reference to a file, and reports false if the file is closed.
func (c *Cache) Retain(lf *File) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !lf.closed {
		c.ref(lf)
	}
	return !lf.closed
}

// Put drops a reference. A file without references becomes idle, or is closed if its path no longer names it.
// If too many files are idle then, the least recently used one is closed.
func (c *Cache) Put(lf *File) {
	var victim *File
	c.mu.Lock()
	lf.refs--
	if lf.refs == 0 {
		c.pushIdle(lf)
		if lf.retired.Load() {
			victim = c.evict(lf)
		} else if c.numIdle > c.maxIdle {
			victim = c.evict(c.oldestIdle())
		}
	}
	c.mu.Unlock()
	if victim != nil {
		victim.close()
	}
}

// pushIdle adds a file to the ring of idle files, as the newest. The mutex must be held.
func (c *Cache) pushIdle(lf *File) {
	lf.newer = &c.idle
	lf.older = c.idle.older
	lf.newer.older = lf
	lf.older.newer = lf
	c.numIdle++
}

// removeIdle takes a file out of the ring of idle files. The mutex must be held.
func (c *Cache) removeIdle(lf *File) {
	lf.newer.older = lf.older
	lf.older.newer = lf.newer
	lf.newer = nil
	lf.older = nil
	c.numIdle--
}

// oldestIdle returns the least recently used idle file, of which there must be one. The mutex must be held.
func (c *Cache) oldestIdle() *File { return c.idle.newer }

// evict removes and returns an idle file, which the caller must close. The mutex must be held.
func (c *Cache) evict(lf *File) *File {
	c.removeIdle(lf)
	lf.closed = true
	if c.files[lf.Name] == lf {
		delete(c.files, lf.Name)
	}
	return lf
}

// InUse returns the files that have references. The caller must Put each of them.
func (c *Cache) InUse() (used []*File) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, lf := range c.files {
		if lf.refs > 0 && !lf.retired.Load() {
			lf.refs++
			used = append(used, lf)
		}
	}
	return used
}

// CloseIdle closes the idle files, and reports whether there were any.
func (c *Cache) CloseIdle() bool {
	var victims []*File
	c.mu.Lock()
	for c.numIdle > 0 {
		victims = append(victims, c.evict(c.oldestIdle()))
	}
	c.mu.Unlock()
	for _, lf := range victims {
		lf.close()
	}
	return victims != nil
}
