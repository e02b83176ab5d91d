//go:build unix

package upgradetest

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/tools/release"
	"github.com/distlock/distlock-go/postgres"
)

// releasedStrict is the commit that refused several settings unless the URL allowed them.
const releasedStrict = release.FirstWithRunRecords

// What ran with a released commit still runs, with the same URL, and shares its locks with that commit.
func TestNightlyRollingUpgradeWithSettings(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	current := filepath.Join(t.TempDir(), "worker")
	run(t, ".", "go", "build", "-o", current, "./worker")
	old := map[string]string{
		release.FirstWithValues: buildReleased(t, release.FirstWithValues, "worker"),
		release.Last():          buildReleased(t, release.Last(), "worker"),
		releasedStrict:          buildReleased(t, releasedStrict, "worker"),
	}
	for name, setting := range map[string]struct {
		start func(t *testing.T) (url string)
		// strict is what releasedStrict needs in the URL. If it is empty, that commit cannot run there.
		strict string
	}{
		"volatile-lru":           {evictingRedis("volatile-lru"), "&allow_eviction=true"},
		"allkeys-lru":            {evictingRedis("allkeys-lru"), "&allow_eviction=true"},
		"parent of a group":      {directoryBelow(0, 0o775|fs.ModeSetgid), "?mode=0660&single_host=true"},
		"parent of another user": {directoryBelow(other, 0o755), "?mode=0660&single_host=true"},
		"no pg_sleep":            {postgresWithoutSleep, ""},
		"no flush at commit":     {mariadbWithoutFlush, ""},
		"pool of two":            {func(t *testing.T) string { return "shared:" + testenv.NewMariaDB(t, testenv.MariaDBConfig{}).DSN() }, ""},
	} {
		for commit, params := range map[string]string{release.FirstWithValues: "", releasedStrict: setting.strict, release.Last(): ""} {
			if commit == releasedStrict && params == "" {
				continue
			}
			t.Run(name+"/"+commit, func(t *testing.T) {
				t.Parallel()
				newWorkerGroup(t, map[version]string{before: old[commit], now: current}, setting.start(t)+params).shareLocks()
			})
		}
	}
}

// evictingRedis starts a server that has room, and would evict by that policy if it had none.
func evictingRedis(policy string) func(*testing.T) string {
	return func(t *testing.T) string {
		settings := map[string]string{"maxmemory": "100mb", "maxmemory-policy": policy}
		return testenv.NewRedis(t, testenv.RedisConfig{Settings: settings}).URL() + "?" + short
	}
}

// other is the ID of another user, and of a group.
const other = 54321

// directoryBelow creates a private lock directory whose parent has that owner and mode, and the other group.
func directoryBelow(owner int, mode fs.FileMode) func(*testing.T) string {
	return func(t *testing.T) string {
		if os.Geteuid() != 0 {
			t.Skip("only root can give files away")
		}
		parent := t.TempDir()
		dir := filepath.Join(parent, "locks")
		require.NoError(t, os.Mkdir(dir, 0o700))
		require.NoError(t, os.Chown(parent, owner, other))
		require.NoError(t, os.Chmod(parent, mode))
		require.NoError(t, os.Chmod(filepath.Dir(parent), 0o755)) // The group can reach it.
		return "file://" + dir
	}
}

// postgresWithoutSleep returns the URL of a role that may use the token sequence, but not pg_sleep.
func postgresWithoutSleep(t *testing.T) string {
	url := testenv.NewPostgres(t, testenv.PostgresConfig{}).URL()
	admin, err := pgx.Connect(t.Context(), url)
	require.NoError(t, err)
	defer admin.Close(t.Context())
	for _, sql := range []string{
		"create role locker login",
		postgres.TokenSQL(""),
		"grant update on sequence public.distlock_token to locker",
		"revoke execute on function pg_sleep(double precision) from public",
	} {
		_, err := admin.Exec(t.Context(), sql)
		require.NoError(t, err)
	}
	_, server, _ := strings.Cut(url, "@")
	return "postgres://locker@" + server
}

// mariadbWithoutFlush starts a server that may forget commits in a crash. Today's processes wait
// until it has been up for a lease.
func mariadbWithoutFlush(t *testing.T) string {
	server := testenv.NewMariaDB(t, testenv.MariaDBConfig{Settings: map[string]string{"innodb_flush_log_at_trx_commit": "0"}})
	return "mysql://root@" + server.Addr() + "/test?lease=4s"
}
