package runner

import (
	"errors"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
)

// quietOutage is for how long renewals may fail without a warning. cron would mail one for each restart of a server.
const quietOutage = 3 * time.Second

// A renewalNotice decides when a run warns that its renewals fail. The zero value is ready for use.
type renewalNotice struct {
	mu     sync.Mutex
	since  time.Time // of the first failure after the last renewal, or zero
	warned bool      // about the failures since then
}

// isDue notes an event, and reports whether to warn: at once for a mistake, and otherwise after quietOutage.
func (n *renewalNotice) isDue(e core.Event) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if e.Type == core.EventRenewed {
		n.since = time.Time{}
		n.warned = false
	}
	if e.Type != core.EventRenewFailed || n.warned || errors.Is(e.Err, core.ErrLost) {
		return false
	}
	if n.since.IsZero() {
		n.since = time.Now()
	}
	n.warned = core.IsMistake(e.Err) || time.Since(n.since) >= quietOutage
	return n.warned
}
