package driver

import (
	"context"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A placedClaim implements Placed.
type placedClaim struct {
	*fakeClaim
	server string
}

func (c placedClaim) Server() any { return c.server }

// A placedClaimer grants claims that say which server has them.
type placedClaimer struct {
	fakeClaimer
	server string
}

func (c placedClaimer) Claim(ctx context.Context) (Claim, error) {
	claim, err := c.fakeClaimer.Claim(ctx)
	if err != nil {
		return nil, err
	}
	return placedClaim{claim.(*fakeClaim), c.server}, nil
}

// A placedRenewer renews by the fake backend, but hangs for claims on the server "silent".
type placedRenewer struct {
	*fakeBackend
	mu    sync.Mutex
	calls [][]string // the servers of each call
}

func (r *placedRenewer) Renew(ctx context.Context, claims []Claim) []error {
	var servers []string
	var inner []Claim
	for _, c := range claims {
		servers = append(servers, c.(placedClaim).server)
		inner = append(inner, c.(placedClaim).fakeClaim)
	}
	r.mu.Lock()
	r.calls = append(r.calls, servers)
	r.mu.Unlock()
	if slices.Contains(servers, "silent") {
		<-ctx.Done()
	}
	return r.fakeBackend.Renew(ctx, inner)
}

// A backend may spread its locks over several servers, as a cluster does. Each call to renew is for one server only,
// so that a server which does not reply costs no lock on another.
func TestEachServerIsRenewedSeparately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const locksPerServer = 40
		f := &fakeBackend{}
		renewer := &placedRenewer{fakeBackend: f} // It hangs in each call that includes the server "silent".
		e := f.engine(t, func(c *Config) { c.Renewer = renewer })
		handles := map[string][]core.Handle{} // by server
		for i := range locksPerServer {
			for _, server := range []string{"silent", "a", "b"} {
				name := server + strconv.Itoa(i)
				l := e.NewLock(name, placedClaimer{fakeClaimer{f, name}, server})
				handles[server] = append(handles[server], acquire(t, l))
			}
			time.Sleep(leaseDuration / 100) // So the renewals are due at many different times.
		}

		time.Sleep(2 * leaseDuration)
		for _, h := range slices.Concat(handles["a"], handles["b"]) {
			if err := h.Err(); err != nil {
				t.Fatalf("a lock on a server that replies was lost: %v", err)
			}
		}
		renewer.mu.Lock()
		defer renewer.mu.Unlock()
		for _, servers := range renewer.calls {
			if distinct := slices.Compact(servers); len(distinct) != 1 {
				t.Fatalf("one call was for the servers %v, want a single server", distinct)
			}
		}
	})
}
