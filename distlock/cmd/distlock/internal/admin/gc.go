package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/backend"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
	"github.com/distlock/distlock-go/file"
)

// A collector is a provider that can remove what has been unused for a given time.
type collector interface {
	GC(ctx context.Context, olderThan time.Duration) (removed int, err error)
}

// A sweeper is a provider that knows by itself what it no longer needs.
type sweeper interface {
	Sweep(ctx context.Context) (removed int, err error)
}

// GC is distlock gc. Unless ageGiven is set, the retention of the backend replaces olderThan, if it has one.
func GC(ctx context.Context, flag string, olderThan time.Duration, ageGiven bool) error {
	return backend.With(ctx, flag, func(p distlock.Provider) error {
		var n int
		var err error
		byAge, hasAge := p.(collector)
		switch s, sweeps := p.(sweeper); {
		case sweeps && (!hasAge || !ageGiven):
			n, err = s.Sweep(ctx)
		case hasAge:
			n, err = byAge.GC(ctx, olderThan)
		default:
			fmt.Printf("nothing to remove: the backend %s stores nothing for an unused lock\n", backend.Name(flag))
			return nil
		}
		removed := output.Plural(n, "record was", "records were")
		if _, ok := p.(*file.Provider); ok {
			removed = output.Plural(n, "file was", "files were")
		}
		if err == nil || n > 0 {
			fmt.Printf("%s removed (backend %s)\n", removed, backend.Name(flag))
		}
		return err
	})
}
