package adaptertest

import (
	"context"
	"database/sql"
	"os"
	"regexp"
	"testing"
	"testing/fstest"
	"time"

	"github.com/go-co-op/gocron/v2"
	_ "github.com/go-sql-driver/mysql"
	"github.com/golang-migrate/migrate/v4/database/stub"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/pressly/goose/v3"
	goredis "github.com/redis/go-redis/v9"
	"github.com/robfig/cron/v3"
	"github.com/stretchr/testify/require"

	cronlock "github.com/distlock/distlock-go/adapters/cron"
	gocronlock "github.com/distlock/distlock-go/adapters/gocron"
	gooselock "github.com/distlock/distlock-go/adapters/goose"
	migratelock "github.com/distlock/distlock-go/adapters/migrate"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/file"
	"github.com/distlock/distlock-go/postgres"
	"github.com/distlock/distlock-go/redis"
	"github.com/distlock/distlock-go/sqldb"
)

// Each call in the README's table "you have, you write" stands unchanged in a test of this file.
func TestReadmeCallsAreTested(t *testing.T) {
	t.Parallel()
	readme, err := os.ReadFile("../../../README.md")
	require.NoError(t, err)
	source, err := os.ReadFile("readme_test.go")
	require.NoError(t, err)
	calls := regexp.MustCompile("\\| `(\\w+\\.\\w+\\([^`]*\\))`").FindAllSubmatch(readme, -1)
	require.NotEmpty(t, calls)
	for _, call := range calls {
		if !regexp.MustCompile(`(?m)= ` + regexp.QuoteMeta(string(call[1])) + `$`).Match(source) {
			t.Errorf("no test runs this call of README.md: %s", call[1])
		}
	}
}

// takeLock takes a lock from p, and closes p.
func takeLock(t *testing.T, p distlock.Provider) {
	t.Helper()
	defer p.Close()
	h, err := p.NewLock(uuid.NewString()).Acquire(t.Context())
	require.NoError(t, err)
	require.NotZero(t, h.Token())
}

func TestReadmeRedis(t *testing.T) {
	t.Parallel()
	options, err := goredis.ParseURL(server(t, "DISTLOCK_TEST_REDIS"))
	require.NoError(t, err)
	client := goredis.NewClient(options)
	defer client.Close()
	p, err := redis.New(client, nil)
	require.NoError(t, err)
	takeLock(t, p)
}

func TestReadmePostgres(t *testing.T) {
	t.Parallel()
	pool, err := pgxpool.New(t.Context(), server(t, "DISTLOCK_TEST_POSTGRES"))
	require.NoError(t, err)
	defer pool.Close()
	p, err := postgres.NewFromPool(pool, nil)
	require.NoError(t, err)
	takeLock(t, p)
}

func TestSQLCallOfTheReadme(t *testing.T) {
	t.Parallel()
	db, err := sql.Open("mysql", server(t, "DISTLOCK_TEST_MARIADB"))
	require.NoError(t, err)
	defer db.Close()
	p, err := sqldb.New(db, sqldb.MySQL, nil)
	require.NoError(t, err)
	takeLock(t, p)
}

func TestReadmeFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	p, err := file.New(dir, nil)
	require.NoError(t, err)
	takeLock(t, p)
}

// The adapters' own tests run such jobs, in virtual time. Here they are only scheduled.
func TestReadmeSchedulers(t *testing.T) {
	t.Parallel()
	ctx, p, fn := t.Context(), locks(t, "mem:"), func(context.Context) error { return nil }

	s, err := gocron.NewScheduler(gocron.WithLocation(time.UTC))
	require.NoError(t, err)
	defer func() { _ = s.Shutdown() }()
	job, err := gocronlock.AddJob(s, p, "report", gocron.CronJob("30 1 * * *", false), fn, nil)
	require.NoError(t, err)
	require.Equal(t, "report", job.Name())

	c := cron.New(cron.WithLocation(time.UTC))
	id, err := cronlock.AddJob(ctx, c, p, "report", "30 1 * * *", fn, nil)
	require.NoError(t, err)
	require.Equal(t, "01:30", c.Entry(id).Schedule.Next(time.Now().UTC()).Format("15:04"))
}

func TestReadmeGoose(t *testing.T) {
	t.Parallel()
	db, _ := database(t)
	p := locks(t, "mem:")
	locker := gooselock.New(p.NewLock("migrations"))
	files := fstest.MapFS{"1_invoices.sql": {Data: []byte("-- +goose Up\n" + step + ";\n")}}
	migrations, err := goose.NewProvider(goose.DialectPostgres, db(), files, goose.WithSessionLocker(locker))
	require.NoError(t, err)
	applied, err := migrations.Up(t.Context())
	require.NoError(t, err)
	require.Len(t, applied, 1)
}

func TestReadmeMigrate(t *testing.T) {
	t.Parallel()
	db, err := stub.WithInstance(nil, &stub.Config{})
	require.NoError(t, err)
	lock := locks(t, "mem:").NewLock("migrations")
	db = migratelock.Wrap(db, lock, time.Hour)
	require.NoError(t, db.Lock())
	_, err = lock.TryAcquire(t.Context())
	require.ErrorIs(t, err, distlock.ErrNotAcquired)
	require.NoError(t, db.Unlock())
}
