package runner

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

func TestFailingRenewalsWarnOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		outage := core.Event{Type: core.EventRenewFailed, Err: errclass.New(core.Unreachable, io.EOF, "")}
		denied := core.Event{Type: core.EventRenewFailed, Err: errclass.New(core.Denied, io.EOF, "")}
		var n renewalNotice
		for i, step := range []struct {
			event core.Event
			want  bool
		}{{denied, true}, {denied, false}, {core.Event{Type: core.EventRenewed}, false}, {outage, false}, {outage, true}, {outage, false}} {
			if got := n.isDue(step.event); got != step.want {
				t.Errorf("step %d: got %v", i, got)
			}
			time.Sleep(quietOutage)
		}
	})
}
