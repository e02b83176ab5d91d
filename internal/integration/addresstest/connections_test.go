//go:build unix

package addresstest

import (
	"context"
	"database/sql/driver"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/sqldb"
)

func TestNightlyWaitersLeaveRoomForTheChecksOfAHolder(t *testing.T) {
	locktest.Nightly(t)
	for name, mode := range map[string]string{"advisory": "", "table": "&mode=table"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			pg := testenv.NewPostgres(t, testenv.PostgresConfig{})
			admin, err := pgx.Connect(ctx, pg.URL())
			require.NoError(t, err)
			defer admin.Close(ctx)
			_, err = admin.Exec(ctx, "create role app login connection limit 4; alter schema public owner to app")
			require.NoError(t, err)
			url := fmt.Sprintf("postgres://app@%s/postgres?sslmode=disable&%s%s", pg.Addr(), option, mode)

			h, err := open(t, url).NewLock("x").Acquire(ctx)
			require.NoError(t, err)
			var waiters sync.WaitGroup
			for range 6 {
				p, err := distlock.Open(ctx, url)
				require.NoError(t, err)
				waiters.Go(func() {
					defer p.Close()
					_, err := p.NewLock("x").Acquire(ctx)
					assert.NoError(t, err)
				})
			}
			time.Sleep(4 * pause)
			assert.NoError(t, h.Err())
			_ = h.Release(ctx) // A full server may leave that to the background.
			waiters.Wait()
		})
	}
}

// Holders work on their open connections after the password has changed. Their checks must not lock the account.
func TestNightlyAChangedPasswordLocksNoAccount(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	const untilChecked = 35 * time.Second // the longest interval, and the time limit of a check
	b := backends.Named("mysql")
	d := b.New(t, backends.Config{})
	runAsOperator(t, b, d, "CREATE USER rotated@'127.0.0.1' IDENTIFIED BY 'old'")
	runAsOperator(t, b, d, "GRANT ALL ON "+d.Place+".* TO rotated@'127.0.0.1'")
	runAsOperator(t, b, d, "/*M! SET GLOBAL max_password_errors = 2 */ /*!80019 ALTER USER rotated@'127.0.0.1' FAILED_LOGIN_ATTEMPTS 2 PASSWORD_LOCK_TIME 1 */")
	login := func(password string) core.Provider {
		return open(t, fmt.Sprintf("mysql://rotated:%s@%s/%s", password, d.Addrs[0], d.Place))
	}

	var holds []core.Handle
	for i := range 4 {
		h, err := login("old").NewLock(fmt.Sprint(i)).Acquire(t.Context())
		require.NoError(t, err)
		holds = append(holds, h)
	}
	runAsOperator(t, b, d, "ALTER USER rotated@'127.0.0.1' IDENTIFIED BY 'new'") // before the first check
	time.Sleep(untilChecked)

	fact, _ := check(t, login("new"))
	require.Contains(t, fact, "refused logins lock this account")
	for _, h := range holds {
		require.NoError(t, h.Release(t.Context()))
	}
}

// A deafConnector ignores its context, as lib/pq does during a login, until the channel is closed.
type deafConnector chan struct{}

func (c deafConnector) Connect(context.Context) (driver.Conn, error) {
	<-c
	return nil, context.Canceled
}

func (deafConnector) Driver() driver.Driver { return nil }

func TestADriverThatHangsBlocksNeitherATryNorClose(t *testing.T) {
	for _, failover := range []time.Duration{0, pause} {
		synctest.Test(t, func(t *testing.T) {
			connector := make(deafConnector)
			defer close(connector)
			p, err := sqldb.Open(t.Context(), connector, sqldb.PostgreSQL, &sqldb.Options{Failover: failover})
			require.NoError(t, err)
			_, err = p.NewLock("x").TryAcquire(t.Context())
			require.Equal(t, core.Unreachable, core.Explain(err).Class)
			require.NoError(t, p.Close())
		})
	}
}
