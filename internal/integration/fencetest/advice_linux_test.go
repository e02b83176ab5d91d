package fencetest

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
)

// followAdvice runs the statement in the error with which Fence refuses h.
func (d *database) followAdvice(t *testing.T, h core.Handle, resource, cause string) {
	t.Helper()
	tx, err := d.begin(t.Context())
	require.NoError(t, err)
	defer tx.rollback()
	err = tx.fence(t.Context(), h, resource)
	require.ErrorIs(t, err, core.ErrLost)
	require.ErrorContains(t, err, cause)
	_, statement, _ := strings.Cut(err.Error(), "run: ")
	d.exec(t, statement)
}

func TestAdviceAfterARestore(t *testing.T) {
	eachDatabase(t, func(t *testing.T, d *database) {
		p := memoryLocks(t)
		holds := []core.Handle{acquire(t, p.NewLock("a")), acquire(t, p.NewLock("b"))}
		require.NoError(t, d.writeTo(t.Context(), withToken{holds[0], 100}, "other", "before"))
		for _, resource := range []string{"entries", "Bücher", `Ann's \ "list"`, strings.Repeat("long", 100)} {
			for _, h := range holds {
				require.NoError(t, d.writeTo(t.Context(), withToken{h, 100}, resource, "before"))
			}
			d.followAdvice(t, withToken{holds[0], 50}, resource, "restore")
			for _, h := range holds {
				require.NoError(t, d.writeTo(t.Context(), withToken{h, 50}, resource, "after"))
			}
		}
		require.ErrorIs(t, d.writeTo(t.Context(), withToken{holds[0], 50}, "other", "late"), core.ErrLost)
	})
}

func TestAdviceAfterAMoveToATable(t *testing.T) {
	d := newClient(t, "pgx").openFor(t)
	d.createTables(t)
	address := server(t, testenv.PostgresVar)
	name := uniqueName()
	require.NoError(t, d.write(t.Context(), former(t, openLocks(t, address).NewLock(name)), "advisory"))
	h := acquire(t, openLocks(t, withParam(t, withParam(t, address, "mode", "table"), "lease", "10m")).NewLock(name))
	d.followAdvice(t, h, "entries", "from advisory locks to a table")
	require.NoError(t, d.write(t.Context(), h, "table"))
}
