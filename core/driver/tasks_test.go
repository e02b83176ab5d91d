package driver

import (
	"testing"
	"testing/synctest"
	"time"
)

// Tasks owns the background goroutines of a provider. Its Close waits for the slowest of them, prevents new ones, and
// reports whether it is the first call.
func TestCloseWaitsForTasksAndStartsNoMore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slowest = time.Minute
		var tasks Tasks
		start := time.Now()
		tasks.Go(func() { time.Sleep(time.Second) })
		tasks.Go(func() { time.Sleep(slowest) })
		wantSame(t, "the result of the first Close", tasks.Close(), true)
		wantSame(t, "the time that Close took", time.Since(start), slowest)

		tasks.Go(func() { t.Error("a task has started after Close") })
		wantSame(t, "the result of the second Close", tasks.Close(), false)
	})
}
