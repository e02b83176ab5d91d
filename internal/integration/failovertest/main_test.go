//go:build unix

package failovertest

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/redis/go-redis/v9/logging"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock"
)

// TestMain fails if goroutines or descriptors are left in the end.
func TestMain(m *testing.M) {
	logging.Disable() // The drivers write to stderr when a server is gone.
	flag.Parse()
	// These tests mostly wait.
	if err := errors.Join(mysql.SetLogger(new(mysql.NopLogger)), flag.Set("test.parallel", "64")); err != nil {
		panic(err)
	}
	os.Exit(locktest.Tidy(m).Run())
}

// hangLimit ends a wait for something that must happen.
const hangLimit = 2 * time.Minute

// A setup is a backend behind one address.
type setup struct {
	name      string
	urlFormat string // takes the address; further parameters may follow
	newServer func(*testing.T) server
	hasLeases bool // and with them Terms, Export and HoldFor
}

const postgresURL = "postgres://postgres@%s/postgres?sslmode=disable"

func advisorySetup() setup { return setup{"advisory", postgresURL, newPostgres, false} }

func setups() []setup {
	return []setup{
		{"redis", "redis://%s?db=0", newRedis, true},
		advisorySetup(),
		{"postgres-table", postgresURL + "&mode=table&poll=250ms", newPostgres, true},
		{"mariadb-table", "mysql://root@%s/test?poll=250ms", newMariaDB, true},
	}
}

func (s setup) url(addr string) string { return fmt.Sprintf(s.urlFormat, addr) }

// forEachSetup runs the setups in parallel, also with other tests.
func forEachSetup(t *testing.T, test func(*testing.T, setup)) {
	t.Parallel()
	for _, s := range setups() {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			test(t, s)
		})
	}
}

func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	t.Cleanup(cancel)
	return ctx
}

func open(t *testing.T, url string) core.Provider {
	t.Helper()
	p, err := distlock.Open(testContext(t), url)
	require.NoError(t, err)
	t.Cleanup(func() { _ = p.Close() })
	return p
}

// acquire returns a hold that lasts until its release or the end of its provider.
func acquire(t *testing.T, lock core.Lock) core.Handle {
	t.Helper()
	h, err := lock.Acquire(testContext(t))
	require.NoError(t, err)
	core.Keep(h)
	return h
}

// await polls in the goroutine of the test, so that the condition may fail the test.
func await(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for ctx := testContext(t); !condition(); {
		require.True(t, sleep(ctx, 100*time.Millisecond), "waited in vain until %s", what)
	}
}

// sleep reports false if ctx has ended first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

func upTo(random *rand.Rand, d time.Duration) time.Duration {
	return time.Duration(random.Int64N(int64(d)))
}

// newRandom returns one of several sequences of a seed.
func newRandom(seed uint64, sequence int) *rand.Rand {
	return rand.New(rand.NewPCG(seed, uint64(sequence)))
}
