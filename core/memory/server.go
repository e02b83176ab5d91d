package memory

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// A Server is what the providers of several processes would share: it knows who
// holds what and who waits for it. Use [NewServer].
type Server struct {
	mu      sync.Mutex
	objects map[key]*object // the objects that are held; only these have waiters
	values  map[key]core.Value

	// token is the last fencing token that was issued, for any name. Tokens need to grow per
	// name only, but one counter for all lets the server forget an object that
	// nobody uses.
	token uint64
}

// NewServer returns a server that holds nothing.
func NewServer() *Server {
	return &Server{objects: make(map[key]*object), values: make(map[key]core.Value)}
}

// A key names an object.
type key struct {
	kind core.Kind
	name string
}

// How many holders the object may have for a request to join them. A lock or a
// writer joins nobody, a reader any number of readers, and a permit those within
// the limit of its semaphore.
const (
	exclusive = 0
	unlimited = math.MaxInt
)

// An object is a lock, an RWLock or a semaphore that somebody holds. Whenever the mutex is
// free, the first waiter does not fit beside the holders; for a semaphore, no waiter does.
type object struct {
	holders []*request // in order of grant
	waiters []*request // in order of arrival
}

// A request is one acquire, from its arrival until it is over. Its mutable fields
// are guarded by the server's mutex.
type request struct {
	key        key
	maxHolders int // exclusive, unlimited, or the limit of a semaphore
	owner      core.Owner
	lease      time.Duration // 0: none

	state      state
	since      time.Time     // of the arrival; once granted, of the grant
	until      time.Time     // end of the lease
	expiry     *time.Timer   // at the end of the lease
	token      uint64        // once granted
	grant      chan struct{} // closed when a waiter was granted the object
	cause      error         // why it was lost
	onLost     func(error)
	exported   string // the text that imports it, or ""
	otherLimit int    // a limit that somebody else uses, found on arrival; or 0
}

type state uint8

const (
	waiting state = iota
	holding
	released
	lost
)

// The reasons why a hold can be lost.
var (
	errBroken  = errors.New("the hold was broken")
	errExpired = errors.New("the lease has expired")
)

// fits reports whether r may join the holders. An exclusive holder is always
// the only one, so it is enough to look at the first.
func (o *object) fits(r *request) bool {
	n := len(o.holders)
	return n == 0 || n < r.maxHolders && o.holders[0].maxHolders != exclusive
}

// maySkipQueue reports whether the request may overtake waiters that do not fit. A reader may
// not, or readers would starve a writer. A permit may: a waiter that does not fit although
// others do has a smaller limit, as the old version of a program has during a rollout, and
// would otherwise block all work.
func (r *request) maySkipQueue() bool { return r.key.kind == core.KindSemaphore }

// enter grants the object to r if r fits and nobody waits. Otherwise r is queued if wait is
// set, and the error names a holder.
func (s *Server) enter(r *request, wait bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.objects[r.key]
	if o == nil {
		o = new(object)
		s.objects[r.key] = o
	}
	r.since, r.otherLimit = time.Now(), o.otherLimit(r)
	if (len(o.waiters) == 0 || r.maySkipQueue()) && o.fits(r) {
		s.grant(o, r)
		return nil
	}
	if wait {
		r.grant = make(chan struct{})
		o.waiters = append(o.waiters, r)
	}
	return &core.HeldError{Holder: o.holders[0].holder()}
}

// grant makes r a holder.
func (s *Server) grant(o *object, r *request) {
	s.token++
	r.state, r.token, r.since = holding, s.token, time.Now()
	o.holders = append(o.holders, r)
	if r.lease > 0 {
		r.until = r.since.Add(r.lease)
		r.expiry = time.AfterFunc(r.lease, func() { s.expire(r) })
	}
	if r.grant != nil {
		close(r.grant)
	}
}

// leave ends r, whether it waits or holds, and lets the next waiters in. It may
// be called again, or for a request that never arrived; it fails only if the
// hold was lost before.
func (s *Server) leave(r *request) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.state == lost {
		return r.lostError()
	}
	s.remove(r, released)
	return nil
}

// remove takes r out of its object, if it is there, and serves the others.
func (s *Server) remove(r *request, as state) {
	if r.expiry != nil {
		r.expiry.Stop()
	}
	r.state = as
	o := s.objects[r.key]
	if o == nil {
		return
	}
	same := func(other *request) bool { return other == r }
	o.holders = slices.DeleteFunc(o.holders, same)
	o.waiters = slices.DeleteFunc(o.waiters, same)

	for i := 0; i < len(o.waiters); { // In order of arrival.
		switch next := o.waiters[i]; {
		case o.fits(next):
			o.waiters = slices.Delete(o.waiters, i, i+1)
			s.grant(o, next)
		case next.maySkipQueue():
			i++
		default:
			i = len(o.waiters)
		}
	}
	if len(o.holders) == 0 {
		delete(s.objects, r.key)
	}
}

// renew extends the lease of r by its full length from now.
func (s *Server) renew(r *request) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.state != holding {
		return r.lostError()
	}
	r.until = time.Now().Add(r.lease)
	r.expiry.Reset(r.lease)
	return nil
}

// expire ends r if its lease has expired. A renewal may have come after the timer that calls
// expire has fired.
func (s *Server) expire(r *request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.state == holding && !time.Now().Before(r.until) {
		r.cause = errExpired
		s.remove(r, lost)
	}
}

// watch arranges for onLost to be called when r is lost, and calls it at once if
// r was lost before.
func (s *Server) watch(r *request, onLost func(error)) {
	s.mu.Lock()
	r.onLost = onLost
	cause := r.cause
	s.mu.Unlock()
	if cause != nil {
		onLost(cause)
	}
}

// export returns a text with which another request can replace r.
func (s *Server) export(r *request) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	r.exported = rand.Text()
	return r.exported
}

// importHold replaces the holder that was exported as text by r.
func (s *Server) importHold(r *request, text string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.objects[r.key]
	if o == nil {
		return core.ErrLost
	}
	i := slices.IndexFunc(o.holders, func(h *request) bool { return h.exported == text })
	if i < 0 || text == "" {
		return core.ErrLost
	}
	former := o.holders[i]
	former.state, former.cause = lost, errors.New("the hold was exported")
	former.expiry.Stop()
	o.holders = slices.Delete(o.holders, i, i+1)
	s.grant(o, r)
	return nil
}

// breakHolds ends the matching holds on an object, and returns how many it ended. It first
// notifies the holders that watch for a loss, so that they know before anybody else is granted
// the object.
func (s *Server) breakHolds(k key, match func(token uint64) bool) int {
	s.mu.Lock()
	var ended []*request
	var onLost []func(error)
	if o := s.objects[k]; o != nil {
		ended = slices.DeleteFunc(slices.Clone(o.holders), func(r *request) bool { return !match(r.token) })
	}
	broken := len(ended)
	if o := s.objects[key{kindGate, k.name}]; o != nil && k.kind == core.KindSemaphore && match(o.holders[0].token) {
		ended = append(ended, o.holders...)
	}
	for _, r := range ended {
		r.cause = errBroken
		if r.onLost != nil {
			onLost = append(onLost, r.onLost)
		}
	}
	s.mu.Unlock()

	for _, f := range onLost {
		f(errBroken)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range ended {
		if r.state == holding {
			s.remove(r, lost)
		}
	}
	return broken
}

// status returns what is known of the objects whose name matches, in order.
func (s *Server) status(match func(name string) bool) []core.Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []core.Status
	for k, o := range s.objects {
		if k.kind == kindGate || !match(k.name) {
			continue
		}
		st := core.Status{Name: k.name, Kind: k.kind}
		for _, r := range o.holders {
			st.Holders = append(st.Holders, r.holder())
		}
		for _, r := range o.waiters {
			st.Waiters = append(st.Waiters, core.Waiter{Owner: r.owner, Shared: r.isReader(), Since: r.since})
		}
		if k.kind == core.KindSemaphore {
			st.Limit = o.limit()
		}
		all = append(all, st)
	}
	slices.SortFunc(all, driver.CompareStatus)
	return all
}

// value returns the value of a lock.
func (s *Server) value(k key) core.Value {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.values[k]
}

// write replaces the value of a lock, if r holds it.
func (s *Server) write(r *request, text string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.state != holding {
		return r.lostError()
	}
	s.values[r.key] = core.Value{Text: text, Token: r.token}
	return nil
}

// lostError returns the error which says that the hold has ended.
func (r *request) lostError() error {
	return fmt.Errorf("%w: %w", core.ErrLost, cmp.Or(r.cause, core.ErrReleased))
}

func (r *request) holder() core.Holder {
	return core.Holder{Owner: r.owner, Shared: r.isReader(), Token: r.token, Since: r.since, Until: r.until, ID: driver.TokenID(r.token)}
}

func (r *request) isReader() bool { return r.key.kind == core.KindRWLock && r.maxHolders != exclusive }

// otherLimit returns a limit in use that is not r's, or 0.
func (o *object) otherLimit(r *request) int {
	if r.key.kind != core.KindSemaphore {
		return 0
	}
	for _, other := range slices.Concat(o.holders, o.waiters) {
		if other.maxHolders != r.maxHolders {
			return other.maxHolders
		}
	}
	return 0
}

// limit returns the largest limit in use.
func (o *object) limit() int {
	most := 0
	for _, r := range slices.Concat(o.holders, o.waiters) {
		most = max(most, r.maxHolders)
	}
	return most
}
