package schedules

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/memory"
	"github.com/distlock/distlock-go/internal/verify/history"
)

// A node simulates a process: an engine or a provider, with its network link.
type node struct {
	*link
	log        *opLog
	id         int
	ctx        context.Context // of all its actors; ends when it crashes
	crash      context.CancelFunc
	claims     atomic.Int64
	values     atomic.Int64 // how many were written
	actorCount atomic.Uint64
	imports    sync.Map    // the tokens of the exported holds that it is importing
	gaveUp     atomic.Bool // the engine has reported that a background release failed

	watchedLeader  atomic.Uint64      // the token that its Election.Watch has yielded last
	endLeaderWatch context.CancelFunc // ends the context of that watch

	store  *store // unless it is memory
	engine *driver.Engine

	provider     core.Provider // of memory, or of the Redis servers
	redisLinks   []*redisLink  // to the Redis servers
	closeClients func()        // closes its clients
}

// cutOff blocks all messages of the node, or lets them pass again.
func (n *node) cutOff(cut bool) {
	n.cut.Store(cut)
	for _, r := range n.redisLinks {
		r.cut.Store(cut)
	}
}

func (n *node) openEngine(s *store) error {
	n.store = s
	cfg := driver.Config{
		Backend:        string(n.Backend),
		Lease:          defaultLease,
		Renewer:        n,
		ServerQueue:    n.Backend == Queue,
		ReleaseTimeout: n.releaseTimeout(),
		Observer: core.ObserverFunc(func(ctx context.Context, ev core.Event) {
			noteToken(ctx, ev)
			if ev.Type == core.EventGiveBackFailed {
				n.gaveUp.Store(true)
			}
		}),
	}
	if n.Defect == NoBackstop {
		cfg.Backstop = driver.Backstop{Min: time.Hour, Max: time.Hour}
	}
	e, err := driver.New(cfg)
	n.engine = e
	return err
}

func (n *node) openMemory(s *memory.Server) error {
	p, err := memory.New(&memory.Options{
		Server: s, Lease: defaultLease, Observer: core.ObserverFunc(noteToken),
		Fault: func(ctx context.Context, _ memory.Message) error { return n.fault(ctx) },
	})
	n.provider = p
	return err
}

func (n *node) close() error {
	if n.provider != nil {
		err := n.provider.Close()
		if n.closeClients != nil {
			n.closeClients()
		}
		return err
	}
	return n.engine.Close()
}

// lock returns one side of the object as a lock.
func (n *node) lock(shared bool) core.Lock {
	const name = "object"
	var rw core.RWLock
	switch {
	case n.Kind == history.Lock && n.provider != nil:
		return n.provider.NewLock(name)
	case n.Kind == history.Lock:
		return n.engine.NewLock(name, n.claimer(false))
	case n.Kind == history.Semaphore && n.provider != nil && n.Defect == OneTooMany:
		return n.provider.NewSemaphore(name, n.limit+1)
	case n.Kind == history.Semaphore && n.provider != nil:
		return n.provider.NewSemaphore(name, n.permits())
	case n.Kind == history.Semaphore:
		return n.engine.NewSemaphore(name, n.limit, n.claimer(false))
	case n.provider != nil:
		rw = n.provider.NewRWLock(name)
	default:
		rw = n.engine.NewRWLock(name, n.claimer(true), n.claimer(false))
	}
	if shared {
		return core.Reader(rw)
	}
	return core.Writer(rw)
}

// permits returns the limit of a semaphore, as this node has configured it.
func (n *node) permits() int {
	if n.provider != nil && n.id%2 == 0 {
		return min(n.former, n.limit)
	}
	return n.limit
}
