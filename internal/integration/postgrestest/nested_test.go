//go:build unix

package postgrestest

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/postgres"
)

func TestTransactionThatWaitsForItsCallerSaysSo(t *testing.T) {
	t.Parallel()
	db, c := database(t)
	p := open(t, db, nil)
	held, cancel := core.WithHandle(t.Context(), acquire(t, p.NewLock("mine")))
	defer cancel()
	core.Keep(acquire(t, p.NewLock("theirs")))
	tx, err := c.Begin(t.Context())
	require.NoError(t, err)
	for name, text := range map[string]string{"mine": "held by the caller itself", "theirs": "held elsewhere"} {
		ctx, cancel := context.WithTimeout(held, time.Second)
		err := postgres.AcquireTx(ctx, tx, name)
		cancel()
		require.ErrorIs(t, err, core.ErrNotAcquired)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, text)
	}
}
