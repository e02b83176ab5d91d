//go:build unix

package schematest

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
)

// requireJobsWork fails unless a job runs once for a login.
func (d database) requireJobsWork(login, params string) {
	d.t.Helper()
	p := d.open(login, params)
	require.NoError(d.t, runJob(d.t.Context(), p, "job"))
	require.ErrorIs(d.t, runJob(d.t.Context(), p, "job"), core.ErrDone)
}

func TestATableInASchemaNeedsNoCatalog(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, nil)
	d.exec("postgres", "revoke select on pg_class, pg_namespace from public")
	d.requireJobsWork("app", "mode=table&table=locks.records")
}

func TestJobsNeedNoFunctionOfRowSecurity(t *testing.T) {
	inEachPlace(t, func(t *testing.T, where place) {
		d := newDatabase(t, nil)
		d.exec("postgres", "revoke execute on function row_security_active(text), row_security_active(oid) from public")
		d.requireJobsWork("app", where.params)
	})
}
