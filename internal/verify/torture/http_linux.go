package torture

import (
	"math/rand/v2"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// httpFaults chooses what the proxies in front of a cloud's servers do with each request.
type httpFaults struct {
	throttles []faultproxy.Reply // how the service refuses a client that is too fast
	lease     time.Duration      // scales delays and bursts
	active    atomic.Bool        // during a burst
}

// proxy starts a proxy for a server of the backend, and returns its address.
func (h *httpFaults) proxy(b *backend, server string) string {
	p := faultproxy.StartHTTP(server, h.choose)
	b.closers = append(b.closers, func() error { p.Close(); return nil })
	return p.Addr()
}

// burst lets up to half of all requests fail or be late, for one or two leases. Most holds survive that, and so must
// cope with writes whose outcome they do not know.
func (h *httpFaults) burst() error {
	h.active.Store(true)
	time.Sleep(h.lease + rand.N(h.lease))
	h.active.Store(false)
	return nil
}

func (h *httpFaults) choose(r *http.Request) (f faultproxy.HTTPFault) {
	if !h.active.Load() {
		return f
	}
	switch rand.IntN(8) {
	case 0:
		f.Delay = rand.N(h.lease >> rand.IntN(6))
	case 1:
		f.Refuse = &h.throttles[rand.IntN(len(h.throttles))]
	case 2:
		f.Drop = true
	case 3:
		if r.Method != http.MethodGet {
			f.Replace = &faultproxy.Reply{Status: http.StatusInternalServerError}
		}
	}
	return f
}
