package conn

import (
	"context"
	"fmt"
	"sync"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// A background runs logins and surveys, which outlive the request that needs them.
type background struct {
	ctx     context.Context // ends with close
	cancel  context.CancelFunc
	mu      sync.Mutex // orders spawn and close
	running sync.WaitGroup
}

func newBackground() *background {
	ctx, cancel := context.WithCancel(context.Background())
	return &background{ctx: ctx, cancel: cancel}
}

// spawn runs work in a goroutine, unless close has been called.
func (b *background) spawn(work func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ctx.Err() == nil {
		b.running.Go(work)
	}
}

// await waits for work that was given to spawn.
func (b *background) await(ctx context.Context, done <-chan struct{}) error {
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-b.ctx.Done():
		return driver.WithKind(fmt.Errorf("%w: the provider is closed", core.ErrUnavailable), core.ErrClosed)
	}
}

// close cancels all work, and waits for its end.
func (b *background) close() {
	b.mu.Lock()
	b.cancel()
	b.mu.Unlock()
	b.running.Wait()
}
