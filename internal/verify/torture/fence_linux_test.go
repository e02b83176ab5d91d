package torture

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/verify/mutants"
)

// fenceConfig has few objects, so that the transactions of successive holders meet.
func fenceConfig(database string, d time.Duration) Config {
	return Config{
		Fence: database, For: d, Processes: 5, Actors: 2,
		KillEvery: 300 * time.Millisecond, StopEvery: 700 * time.Millisecond, FaultEvery: 300 * time.Millisecond, CutOffEvery: time.Second,
		Objects: []Object{
			{Kind: core.KindLock, Name: "a"}, {Kind: core.KindRWLock, Name: "a"},
			{Kind: core.KindLock, Name: "job", Use: Jobs}, {Kind: core.KindLock, Name: "leader", Use: Election},
		},
	}
}

func TestNightlyFencedTransactions(t *testing.T) {
	worker := build(t)
	for backend, database := range map[string]string{"redis": "postgres", "file": "postgres", "postgres": "mariadb"} {
		t.Run(backend+" locks, data in "+database, func(t *testing.T) {
			cfg := fenceConfig(database, 3*time.Minute)
			cfg.Worker = worker
			cfg.Round = 20 * time.Second
			cfg.Until = Targets{Kills: 50, Refusals: 5}
			rep, err := Torture(t.Context(), backend, cfg)
			t.Log(rep)
			skipIfUnavailable(t, err)
			require.NoError(t, err)
			require.NoError(t, rep.Err(), "the histories are in %s", rep.Dir)
			require.Positive(t, rep.Features[fencedCommits])
			require.Positive(t, rep.Features[fencedRefusals])
		})
	}
}

func TestNightlyDefectsOfFenceAreFound(t *testing.T) {
	const shared = "core/driver/fence.go"
	lateWrite := func(r Report) bool {
		return violatesRule(r, "what is fenced by") && violatesRule(r, "wrote after a later holder")
	}
	for _, c := range []struct {
		database string
		defect   plantedDefect
	}{
		{"postgres", plantedDefect{"no rollback after a refusal", []mutants.Edit{
			{File: shared, Old: "\ttx.Rollback()\n", New: ""},
		}, lateWrite}},
		{"mariadb", plantedDefect{"a stored token that can fall", []mutants.Edit{
			{File: "sqldb/fence.go", Old: "GREATEST(token, VALUES(token))", New: "VALUES(token)"},
		}, lateWrite}},
		{"postgres", plantedDefect{"a row that is only locked if its token stays", []mutants.Edit{
			{File: shared, Old: "`INSERT INTO distlock_fence AS f", New: "`WITH raised AS (INSERT INTO distlock_fence AS f"},
			{File: shared, Old: "RETURNING token`", New: "WHERE f.token <> $4 RETURNING token) SELECT coalesce(max(token), $4) FROM raised`"},
		}, breaks("did not see an earlier one")}},
	} {
		t.Run(c.defect.name, func(t *testing.T) {
			cfg := fenceConfig(c.database, 3*time.Second)
			cfg.FaultEvery = 0
			program{"file": {c.defect}}.find(t, cfg)
		})
	}
}
