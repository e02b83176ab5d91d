package driver

import (
	"errors"
	"fmt"
	"net"
	"runtime"
	"runtime/metrics"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A process counts as short of CPU if starvedQueue goroutines wait for each processor, and some goroutine has
// had to wait for starvedWait. The queue alone may be a burst of goroutines that each run for microseconds.
const (
	starvedQueue = 8
	starvedWait  = 100 * time.Millisecond
)

// blameStarvation replaces the advice in a timeout error (its Fix) if this process is short of CPU.
// Such a process reads each reply late, so advice about firewalls would mislead. Any other error is returned unchanged.
func blameStarvation(err error) error {
	if !isTimeout(err) {
		return err
	}
	waiting, starved := runQueue()
	if !starved {
		return err
	}
	explained := core.Explain(err)
	text := err.Error()
	if explained.Fix != "" {
		text = strings.ReplaceAll(text, "; "+explained.Fix, "")
	}
	explained.Fix = fmt.Sprintf("this process is short of CPU, and reads replies late: %d goroutines wait to run, with GOMAXPROCS=%d; "+
		"compute in fewer goroutines, or raise the CPU limit", waiting, runtime.GOMAXPROCS(0))
	return &starvedError{text: text + "; " + explained.Fix, cause: err, explained: explained}
}

// isTimeout reports whether lateness can have caused err.
func isTimeout(err error) bool {
	class := core.Explain(err).Class
	if class == "" {
		var expiry interface{ LeaseExpired() }
		return errors.As(err, &expiry)
	}
	if failed, ok := errors.AsType[*net.OpError](err); ok && !failed.Timeout() {
		return false // The connection was refused or reset.
	}
	return class == core.Unreachable || errors.Is(err, errTooLate)
}

// runQueue returns how many goroutines wait to run, and whether the process is short of CPU: many goroutines wait
// for each processor, and the runtime's histogram shows that at least one has ever had to wait for long.
func runQueue() (waiting uint64, starved bool) {
	samples := []metrics.Sample{{Name: "/sched/goroutines/runnable:goroutines"}, {Name: "/sched/latencies:seconds"}}
	metrics.Read(samples)
	runnable := samples[0].Value
	latencies := samples[1].Value
	if runnable.Kind() != metrics.KindUint64 || latencies.Kind() != metrics.KindFloat64Histogram {
		return 0, false // This runtime lacks the metrics.
	}
	waiting = runnable.Uint64()
	if waiting < starvedQueue*uint64(runtime.GOMAXPROCS(0)) {
		return waiting, false
	}
	waits := latencies.Float64Histogram()
	for i, count := range waits.Counts {
		if count > 0 && waits.Buckets[i] >= starvedWait.Seconds() {
			return waiting, true
		}
	}
	return waiting, false
}

// A starvedError matches what its cause matches, and has a fix of its own.
type starvedError struct {
	text      string
	cause     error
	explained core.BackendError // what core.Explain returns
}

func (e *starvedError) Error() string { return e.text }

func (e *starvedError) Unwrap() error { return e.cause }

func (e *starvedError) As(target any) bool {
	found, ok := target.(**core.BackendError)
	if ok {
		*found = &e.explained
	}
	return ok
}
