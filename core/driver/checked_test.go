package driver

import (
	"context"
	"errors"
	"testing"

	"github.com/distlock/distlock-go/core"
)

// A checkedClaim implements Checked, and is its own claimer. Its Check returns ended.
type checkedClaim struct{ ended error }

func (c *checkedClaim) Claim(context.Context) (Claim, error) { return c, nil }
func (c *checkedClaim) Token() uint64                        { return 1 }
func (c *checkedClaim) Release(context.Context) error        { return nil }
func (c *checkedClaim) Check() error                         { return c.ended }

// Some backends can tell at any time whether a claim still holds, as by looking at a lock file. Handle.Err asks
// such a claim, and if the claim has ended, the hold is lost with that cause.
func TestErrAsksACheckedClaim(t *testing.T) {
	e, err := New(Config{Backend: "fake", NeverBlocks: true})
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	c := new(checkedClaim)
	h, err := e.NewLock("a", c).Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := h.Err(); err != nil {
		t.Fatalf("the claim is held, but Err is %v", err)
	}

	c.ended = errors.New("the file is gone")
	for _, err := range []error{h.Err(), h.Release(t.Context())} {
		if !errors.Is(err, core.ErrLost) || !errors.Is(err, c.ended) {
			t.Errorf("the error is %v; it must match ErrLost and the cause", err)
		}
	}
	<-h.Done() // The test hangs unless the loss has closed the channel.
}
