package driver

import (
	"context"
	"errors"
	"testing"

	"github.com/distlock/distlock-go/core"
)

// A closingClaim closes its engine in Watch, which the engine calls after the grant and before the acquire returns.
type closingClaim struct{ engine *Engine }

func (c closingClaim) Claim(context.Context) (Claim, error) { return c, nil }
func (c closingClaim) Token() uint64                        { return 1 }
func (c closingClaim) Release(context.Context) error        { return nil }

func (c closingClaim) Watch(lost func(error)) {
	go func() { _ = c.engine.Close() }()
	<-c.engine.Context().Done()
	lost(core.ErrClosed)
}

// The provider is closed after the backend has granted the lock, and before Acquire has returned. Acquire then fails
// with ErrClosed, and does not blame the backend.
func TestAcquireThatCloseOvertakes(t *testing.T) {
	e, err := New(Config{Backend: "fake"})
	if err != nil {
		t.Fatal(err)
	}
	closesAfterTheGrant := closingClaim{engine: e}
	_, err = e.NewLock("a", closesAfterTheGrant).Acquire(t.Context())
	if !errors.Is(err, core.ErrClosed) || errors.Is(err, core.ErrUnavailable) {
		t.Errorf("Acquire: %v, want ErrClosed and not ErrUnavailable", err)
	}
}
