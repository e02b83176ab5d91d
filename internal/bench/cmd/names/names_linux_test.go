package main

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/internal/backends"
)

// Files and SQLite need no server.
func TestMeasure(t *testing.T) {
	selected, err := backends.Select(targets(), targetName, "file,sqlite")
	require.NoError(t, err)
	for _, target := range selected {
		s := settings{names: 20, limit: time.Hour}
		if target.name == "sqlite" {
			s.parameters = "lease=10m"
		}
		var out strings.Builder
		require.NoError(t, measure(t.Context(), &out, target, s))
		require.Regexp(t, `stored: 2[01] items`, out.String()) // A sweep has a record too.
	}
}
