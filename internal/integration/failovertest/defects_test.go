//go:build unix

package failovertest

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/verify/mutants"
)

// Each part of the rule of driver.Failover is needed on each setup, and the tests notice if it is missing.
func TestNightlyDefectsGiveTwoHolders(t *testing.T) {
	locktest.Nightly(t)
	const failoverFile, test = "core/driver/failover.go", "TestOneHolderBesideADeposedPrimary"
	for name, edits := range map[string][]mutants.Edit{
		"no pause": {
			{File: failoverFile, Old: "f.pause - age", New: "-age"},
		},
		"holds outlast their epoch": {
			{File: failoverFile, Old: "if h.epoch == ep {", New: "if false {"},
			{File: "core/driver/hold.go", Old: "localErr() error {\n\tif cause := h.epoch.err(); cause != nil {", New: "localErr() error {\n\tif cause := h.epoch.err(); false {"},
		},
		"no deadline": {
			{File: "core/driver/failover_read.go", Old: "at.After(trustFor)", New: "at.After(time.Hour)"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			program := filepath.Join(t.TempDir(), "test")
			require.NoError(t, mutants.BuildTest(t.Context(), "../../..", program, "./internal/integration/failovertest", edits...))
			forEachSetup(t, func(t *testing.T, s setup) {
				out, err := exec.CommandContext(t.Context(), program, "-test.v", "-test.timeout=10m", "-test.run=^"+test+"$/^"+s.name+"$").CombinedOutput()
				text := string(out)
				if strings.Contains(text, "--- SKIP") {
					t.Skip(text)
				}
				require.Error(t, err, text)
				for _, c := range conflicts(0) {
					require.Contains(t, text, twoHolders+` of "1-`+c.name)
				}
				t.Logf("%s: %d times %s", t.Name(), strings.Count(text, twoHolders), twoHolders)
			})
		})
	}
}
