package torture

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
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
	locktest.Nightly(t)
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

// pruneConfig has holds that outlast a transaction, and rows that are unused for long enough to be deleted.
func pruneConfig(database string, d time.Duration) Config {
	cfg := fenceConfig(database, d)
	cfg.FenceClockJumps = true
	cfg.Faults = "the fenced database"
	cfg.Rest = 100 * time.Millisecond
	return cfg
}

func TestNightlyFencedTransactionsWhileRowsArePruned(t *testing.T) {
	locktest.Nightly(t)
	worker := build(t)
	for _, database := range []string{"postgres", "mariadb"} {
		t.Run(database, func(t *testing.T) {
			cfg := pruneConfig(database, 3*time.Minute)
			cfg.Worker = worker
			cfg.Round = 15 * time.Second
			cfg.Until = Targets{Kills: 30, Pruned: 30}
			rep, err := Torture(t.Context(), "redis", cfg)
			t.Log(rep)
			skipIfUnavailable(t, err)
			require.NoError(t, err)
			require.NoError(t, rep.Err(), "the histories are in %s", rep.Dir)
			require.Positive(t, rep.Features[fencedCommits])
		})
	}
}

// hasLateWrite reports whether both the history and the ledger show a commit after that of a later holder.
func hasLateWrite(r Report) bool {
	return violatesRule(r, "what is fenced by") && violatesRule(r, "wrote after a later holder")
}

func TestNightlyDefectsOfFenceWithoutARowAreFound(t *testing.T) {
	locktest.Nightly(t)
	cfg := pruneConfig("postgres", 5*time.Second)
	cfg.FaultEvery = 0
	program{"file": {{"no check of the handle once the row is locked", []mutants.Edit{
		{File: "core/driver/fence.go", Old: "\t\treturn withoutOp(ended)\n", New: "\t\treturn nil\n"},
	}, hasLateWrite}}}.find(t, cfg)
}

func TestNightlyDefectsOfFenceAreFound(t *testing.T) {
	locktest.Nightly(t)
	const shared = "core/driver/fence.go"
	for _, c := range []struct {
		database string
		defect   plantedDefect
	}{
		{"postgres", plantedDefect{"no rollback after a refusal", []mutants.Edit{
			{File: shared, Old: "\ttx.Rollback()\n", New: ""},
		}, hasLateWrite}},
		{"mariadb", plantedDefect{"a stored token that can fall", []mutants.Edit{
			{File: "sqldb/fence.go", Old: "GREATEST(token, VALUES(token))", New: "VALUES(token)"},
		}, hasLateWrite}},
		{"postgres", plantedDefect{"a row that is only locked if its token stays", []mutants.Edit{
			{File: shared, Old: "`INSERT INTO distlock_fence AS f", New: "`WITH raised AS (INSERT INTO distlock_fence AS f"},
			{File: shared, Old: "RETURNING token`", New: "WHERE f.token <> $4 RETURNING token) SELECT coalesce(max(token), $4) FROM raised`"},
		}, breaks("did not see an earlier one")}},
		{"postgres", plantedDefect{"a recent row is pruned", []mutants.Edit{
			{File: "core/driver/fence_prune.go", Old: "> int64(olderThan/time.Second)", New: "< int64(olderThan/time.Second)"},
		}, breaks("pruned too early")}},
	} {
		t.Run(c.defect.name, func(t *testing.T) {
			cfg := fenceConfig(c.database, 3*time.Second)
			cfg.FaultEvery = 0
			program{"file": {c.defect}}.find(t, cfg)
		})
	}
}
