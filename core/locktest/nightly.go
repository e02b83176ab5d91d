package locktest

import (
	"os"
	"strconv"
	"testing"
)

const nightlyVariable = "DISTLOCK_TEST_NIGHTLY"

// Nightly skips a long test unless the environment variable DISTLOCK_TEST_NIGHTLY is set. The value is
// a positive number, which Nightly returns as the seed for the test's random choices. Any other value fails the test.
func Nightly(t testing.TB) (seed uint64) {
	t.Helper()
	value := os.Getenv(nightlyVariable)
	if value == "" {
		t.Skipf("a long test: set %s=1 to run it", nightlyVariable)
	}
	seed, err := strconv.ParseUint(value, 10, 64)
	if err != nil || seed == 0 {
		t.Fatalf("%s=%q: set a positive number as the seed, or unset the variable", nightlyVariable, value)
	}
	t.Logf("%s=%d", nightlyVariable, seed)
	return seed
}
