package waiting

import (
	"errors"
	"sync"

	"github.com/distlock/distlock-go/postgres/internal/holds"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// A sender sends the ops of one wait, and withdraws the wait without needing a reply.
//
// A process may be frozen as soon as an acquire has failed, as on AWS Lambda, and would then keep whatever the
// server grants to the wait. So before the last caller returns, it sends a request to unlock everything. The
// server runs that request right after the statement that waits, whether that is granted or times out. Thus a
// turnstile is freed too, and so is a grant whose reply was on its way.
//
// The withdrawal ends no hold: it is sent only between the wait's first op and detach, when the session has
// nothing else, and the session is reused only after the withdrawal has finished.
type sender struct {
	sync.Mutex // is taken before sharedWait.mu, and is never held during a round trip

	session    *holds.LockSession // on which the wait has sent ops; or nil
	closed     bool               // no further op is sent
	withdrawal *session.Op        // or nil
}

// errWithdrawn is the error of an op that was not sent.
var errWithdrawn = errors.New("the wait was withdrawn")

// send adds ops to the session of the wait. If the wait was withdrawn they fail at once.
func (sd *sender) send(s *holds.LockSession, ops ...*session.Op) {
	sd.Lock()
	defer sd.Unlock()
	if sd.closed {
		s.Fail(errWithdrawn, ops...)
		return
	}
	sd.session = s
	s.Add(ops...)
}

// withdraw makes the server drop all that the wait has got or will get. The lock is held.
func (sd *sender) withdraw() {
	sd.closed = true
	if sd.session != nil {
		sd.withdrawal = session.UnlockAll().OnUndo(undoEverything)
		sd.session.AddNow(sd.withdrawal)
		sd.session = nil
	}
}

// detach ends the wait's use of its session, and reports whether the wait was withdrawn. If so, the session holds
// nothing or has ended. If not, detach calls keep, during which no caller can leave.
func (sd *sender) detach(keep func()) (withdrawn bool) {
	sd.Lock()
	sd.session = nil
	withdrawn = sd.closed
	withdrawal := sd.withdrawal
	if !withdrawn {
		keep()
	}
	sd.Unlock()
	if withdrawal != nil {
		<-withdrawal.Done
	}
	return withdrawn
}
