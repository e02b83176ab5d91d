package record_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
	released "github.com/distlock/distlock-go/core/record/released"
)

// The first four processes of these workloads are the long holders.
func TestMixedCrowds(t *testing.T) {
	const lasts = 20 * time.Second
	workloads := map[string]workload{
		"few":     {permits: 20, processes: 3, work: 10 * ms, long: 20 * ms, lasts: lasts},
		"thirty":  {permits: 20, processes: 30, work: 200 * ms, long: 100 * ms, lasts: lasts},
		"hundred": {permits: 20, processes: 100, work: 200 * ms, long: 20 * ms, lasts: lasts},
	}
	mixes := map[string]func(process int) (old bool){
		"half":        func(n int) bool { return n%2 == 0 },
		"old-holders": func(n int) bool { return n < 4 },
		"new-holders": func(n int) bool { return n >= 4 },
	}
	for size, w := range workloads {
		for mix, isOld := range mixes {
			w.open = func(n int, store record.Store, poll time.Duration) (core.Provider, error) {
				if isOld(n) {
					return released.New(store, &released.Options{Poll: poll})
				}
				return record.New(store, &record.Options{Poll: poll})
			}
			onEachBackend(t, fmt.Sprint(size, "/", mix), func(t *testing.T, s *site) {
				o := w.run(t, s)
				t.Log(o)
				if o.lost+o.refused > 0 || o.holds < 200 {
					t.Error("want 200 holds, and none that is lost or refused")
				}
			})
		}
	}
}
