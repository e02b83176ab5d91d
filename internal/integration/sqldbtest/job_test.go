package sqldbtest

import (
	"context"
	"database/sql"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
)

// Four replicas start a job every minute, and one of them runs it for a second. That replica writes seven times, and
// each of the other three joins the queue and leaves it. A trigger notes each transaction that changes the row of a lock.
func TestAJobsRunTakesAtMost13Commits(t *testing.T) {
	t.Parallel()
	const replicas, minutes = 4, 10
	source := sourceOf(t, "postgres")
	table := newTable(t, source)
	db, _ := newStore(t, source, table)
	execute(t, db,
		"CREATE TABLE "+table+"_log (id bigint)",
		"CREATE FUNCTION "+table+"() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO "+table+"_log VALUES (txid_current()); RETURN NULL; END'",
		"CREATE TRIGGER log AFTER INSERT OR UPDATE ON "+table+" FOR EACH ROW WHEN (NEW.name >= 'l') EXECUTE FUNCTION "+table+"()")
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t)
		var runs atomic.Int64
		var loops sync.WaitGroup
		defer loops.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for range replicas {
			p, _ := outageRow{own: true}.open(t, n, "pgx", source, table)
			job := core.NewJob(p, "report", core.Every(time.Minute, time.UTC), nil)
			loops.Go(func() {
				_ = job.Loop(ctx, func(context.Context) error {
					runs.Add(1)
					time.Sleep(time.Second)
					return nil
				})
			})
		}
		connector, _ := n.connector(t, "pgx", source)
		admin := sql.OpenDB(connector)
		defer admin.Close()
		sample := func() (commits, ran int64) {
			require.NoError(t, admin.QueryRow("SELECT count(DISTINCT id) FROM "+table+"_log").Scan(&commits))
			return commits, runs.Load()
		}

		time.Sleep(90 * time.Second) // The first run also lists the job.
		commitsBefore, runsBefore := sample()
		time.Sleep(minutes * time.Minute)
		commits, ran := sample()
		require.EqualValues(t, minutes, ran-runsBefore)
		require.LessOrEqual(t, commits-commitsBefore, int64(13*minutes))
	})
}
