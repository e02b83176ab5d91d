package fencetest

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/sqldb"
)

// ownLocks returns a provider whose locks are in the database of the fences: advisory locks with pgx, and otherwise a table.
func (d *database) ownLocks(t *testing.T) core.Provider {
	t.Helper()
	if d.Native {
		var schema string
		require.NoError(t, d.db.QueryRow("SELECT current_schema()").Scan(&schema))
		return openLocks(t, withParam(t, d.Source, "token_sequence", schema+".token"))
	}
	p, err := sqldb.New(d.db, d.Dialect, &sqldb.Options{Table: uniqueName()})
	require.NoError(t, err)
	t.Cleanup(func() { _ = p.Close() })
	return p
}

// advisedSQL returns the statements of the warning that has the text, or nil.
func advisedSQL(t *testing.T, p core.Provider, text string) []string {
	t.Helper()
	report, err := core.Check(t.Context(), p)
	require.NoError(t, err)
	for _, warning := range report.Warnings {
		if strings.Contains(warning, text) {
			return strings.Split(warning, "\n")[1:]
		}
	}
	return nil
}

func TestCheckFindsTokensThatHaveGoneBack(t *testing.T) {
	eachDatabase(t, func(t *testing.T, d *database) {
		const warning = "Fence refuses new holders"
		p := d.ownLocks(t)
		h := former(t, p.NewLock(uniqueName()))
		require.NoError(t, d.write(t.Context(), h, "first"))
		require.Empty(t, advisedSQL(t, p, warning))

		require.NoError(t, d.write(t.Context(), withToken{h, h.Token() + 1<<48}, "on a later timeline"))
		d.exec(t, advisedSQL(t, p, warning)...)
		require.NoError(t, d.write(t.Context(), h, "restored"))
		require.Empty(t, advisedSQL(t, p, warning))
	})
}

func TestFenceTableWithoutItsKey(t *testing.T) {
	eachDatabase(t, func(t *testing.T, d *database) {
		h := acquire(t, memoryLocks(t).NewLock("a"))
		require.NoError(t, d.write(t.Context(), withToken{h, 100}, "before"))
		d.exec(t, "CREATE TABLE dump AS SELECT * FROM distlock_fence", "DROP TABLE distlock_fence",
			"CREATE TABLE distlock_fence AS SELECT * FROM dump", "UPDATE distlock_fence SET token = '00000000000000000050'",
			"INSERT INTO distlock_fence SELECT * FROM dump")
		err := d.write(t.Context(), withToken{h, 50}, "late")
		require.ErrorContains(t, err, "no unique key")
		repair := advisedSQL(t, d.ownLocks(t), "no unique key")
		require.ErrorContains(t, err, strings.Join(repair, "\n"))

		d.exec(t, repair...)
		d = d.openFor(t) // A connection of SQLite may still have the former schema.
		require.ErrorIs(t, d.write(t.Context(), withToken{h, 50}, "late"), core.ErrLost)
		require.NoError(t, d.write(t.Context(), withToken{h, 100}, "after"))
		require.Equal(t, []string{"before", "after"}, d.authors(t))
	})
}

func TestViewOfTheFenceTableIsNoFault(t *testing.T) {
	eachDatabase(t, func(t *testing.T, d *database) {
		if d.Dialect != sqldb.SQLite { // Its views take no writes.
			d.exec(t, "ALTER TABLE distlock_fence RENAME TO fences", "CREATE VIEW distlock_fence AS SELECT * FROM fences")
		}
		require.NoError(t, d.write(t.Context(), acquire(t, memoryLocks(t).NewLock("a")), "first"))
		require.Empty(t, advisedSQL(t, d.ownLocks(t), "no unique key"))
	})
}

func TestValueTableWithoutItsKey(t *testing.T) {
	d := newClient(t, "pgx").openFor(t)
	p := d.ownLocks(t)
	h := acquire(t, p.NewLock(uniqueName()))
	require.NoError(t, core.WriteValue(t.Context(), h, "before"))
	require.Empty(t, advisedSQL(t, p, "no unique key"))
	d.exec(t, "ALTER TABLE distlock_word DROP CONSTRAINT distlock_word_pkey", "INSERT INTO distlock_word SELECT * FROM distlock_word")
	require.ErrorContains(t, core.WriteValue(t.Context(), h, "refused"), "no unique key")
	_, err := core.ReadValue(t.Context(), p.NewLock(h.Name()))
	require.NoError(t, err, "duplicates must not end the session")
	d.exec(t, advisedSQL(t, p, "no unique key")...)
	require.NoError(t, core.WriteValue(t.Context(), h, "after"))
}
