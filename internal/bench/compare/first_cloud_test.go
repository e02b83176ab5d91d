//go:build linux && alldrivers

package compare

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/backends"
)

func TestNightlyFirstLockTakesThreeRequests(t *testing.T) {
	locktest.Nightly(t)
	for _, name := range []string{"s3", "dynamodb", "gcs", "azblob"} {
		t.Run(name, func(t *testing.T) {
			n := roundTripsToFirstLock(t, backends.Named(name).New(t, backends.Config{}), Library{Ours, openDistlock})
			t.Logf("%d requests", n)
			assert.LessOrEqual(t, n, 3)
		})
	}
}
