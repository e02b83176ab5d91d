package torture

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/verify/mutants"
)

// A plantedDefect is a plausible mistake, and how the report must show it.
type plantedDefect struct {
	name  string
	edits []mutants.Edit
	found func(Report) bool
}

// violatesRule reports whether a history breaks a rule whose description has that text.
func violatesRule(r Report, what string) bool {
	return slices.ContainsFunc(r.HistoryErrors, func(s string) bool { return strings.Contains(s, what) })
}

func breaks(rule string) func(Report) bool {
	return func(r Report) bool { return violatesRule(r, rule) }
}

func overlap(k core.Kind) func(Report) bool {
	return func(r Report) bool { return r.Violations[k] > 0 }
}

// The torture must find defects that are planted on purpose. The defects of one program do not
// disturb each other: they differ in the backend, or in how they show.
func TestNightlyDefectsAreFound(t *testing.T) {
	locktest.Nightly(t)
	const flock = "file/internal/flock/flock_unix.go"
	guarded := func(r Report) bool { return violatesRule(r, "what is guarded by") }
	for name, program := range map[string]program{
		"1": {
			"redis": {
				{"readers beside a writer", []mutants.Edit{
					{File: "redis/internal/script/shared_queue.lua", Old: "if mode == 'w' or string.sub(other, 1, 1) == 'w' then", New: "if mode == 'w' then"},
				}, overlap(core.KindRWLock)},
				{"a release that does not check the owner", []mutants.Edit{
					{File: "redis/internal/script/lock_release.lua", Old: "if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end\n", New: ""},
					{File: "redis/internal/script/lock_release.lua", Old: "if holder == ARGV[1] then", New: "if holder then"},
					{File: "redis/internal/script/lock_merged.lua", Old: "elseif holders[i] == args[4 + i] then", New: "elseif holders[i] then"},
				}, overlap(core.KindLock)},
				{"one permit too many", []mutants.Edit{
					{File: "redis/internal/script/shared_queue.lua", Old: "holderCount() < limit\n", New: "holderCount() <= limit\n"},
				}, overlap(core.KindSemaphore)},
			},
			"sqldb": {
				{"a permit too many, in a record", []mutants.Edit{
					{File: "core/record/state.go", Old: "uint64(n) < limit\n", New: "uint64(n) <= limit\n"},
				}, overlap(core.KindSemaphore)},
				{"a reader beside a writer, in a record", []mutants.Edit{
					{File: "core/record/state.go", Old: "return s.entries[0].limit != exclusive && ", New: "return "},
				}, overlap(core.KindRWLock)},
				{"a swap of a lock that does not compare", []mutants.Edit{
					{File: "sqldb/sql.go", Old: "value = ? WHERE name = ? AND version = ?", New: "value = ? WHERE name = ? AND (version = ? OR name LIKE 'l%')"},
				}, overlap(core.KindLock)},
			},
			"file": {
				{"a descriptor that is never closed", []mutants.Edit{
					{File: "file/internal/lockfile/store.go", Old: "\ts.HighWaterMark.Close()\n\treturn err\n", New: "\treturn err\n"},
				}, func(r Report) bool { return r.Leaks > 0 }},
				{"a lock that excludes nobody", []mutants.Edit{
					{File: flock, Old: "how := unix.LOCK_EX\n", New: "how := unix.LOCK_SH\n"},
				}, func(r Report) bool { return r.overlaps() > 0 }},
			},
		},
		"2": {
			"file": {
				{"no check of the inode", []mutants.Edit{
					{File: flock, Old: "func (f *File) Verify() error {\n", New: "func (f *File) Verify() error {\n\treturn nil\n"},
					{File: flock, Old: "func (f *File) VerifyPath() error {\n", New: "func (f *File) VerifyPath() error {\n\treturn nil\n"},
				}, func(r Report) bool { return r.overlaps() > 0 }},
			},
			"redis": {
				{"an expired lease is not noticed after a pause", []mutants.Edit{
					{File: "core/driver/hold.go", Old: "if !leases.Passed(entry) {", New: "if leases != nil || !leases.Passed(entry) {"},
				}, func(r Report) bool { return r.PausesUnnoticed > 0 }},
				{"a renewal that is not answered prolongs the lease", []mutants.Edit{
					{File: "core/internal/lease/batch.go", Old: "b.reportOverdue()\n", New: "for i := range holders {\nb.record(Result{Index: i})\n}\n"},
				}, func(r Report) bool { return r.PartitionsUnnoticed > 0 && r.PartitionOverlaps > 0 }},
			},
			"postgres": {
				{"the end of a session is not reported", []mutants.Edit{
					{File: "postgres/internal/holds/locksession.go", Old: "\t\tlost(cause)\n", New: "\t\t_, _ = lost, cause\n"},
					{File: "postgres/internal/holds/claim.go", Old: "return c.session.Confirm()", New: "return nil"},
				}, func(r Report) bool { return r.overlaps() > 0 && r.PartitionsUnnoticed > 0 }},
			},
		},
		"3": {
			"file": {
				{"tokens of a new file begin anew", []mutants.Edit{
					{File: "file/internal/lockdir/highwater.go", Old: "return m.allocate(mark, max(floor, mark), n)\n", New: "return floor + 0*mark, floor + n, nil\n"},
				}, func(r Report) bool { return r.TokenRegressions > 0 }},
			},
			"redis": {
				{"tokens that begin anew", []mutants.Edit{
					{File: "redis/internal/script/lock_take.lua", Old: "    return clock\n", New: "    return {1, 1000000 - at[2], now}\n"},
					{File: "redis/internal/script/lock_merged.lua", Old: "if (not last[i] or last[i] - clock < 0)", New: "if false"},
				}, func(r Report) bool { return r.TokenRegressions > 0 }},
				{"a loss is reported late", []mutants.Edit{
					{
						File: "core/driver/hold_parts.go", Old: "\tif s.done != nil {\n\t\tclose(s.done)\n\t}\n\ts.onEnd",
						New: "\tif done := s.done; done != nil && released {\n\t\tclose(done)\n\t} else if done != nil {\n" +
							"\t\ttime.AfterFunc(300*time.Millisecond, func() { close(done) })\n\t}\n\ts.onEnd",
					},
				}, func(r Report) bool { return r.ResumeRunTime > notifyWithin && r.PartitionOverdue > notifyWithin }},
			},
			"redlock": {
				{"half of the servers are a majority", []mutants.Edit{
					{File: "redis/internal/redlock/redlock.go", Old: "quorum: len(clients)/2 + 1}", New: "quorum: len(clients) / 2}"},
				}, func(r Report) bool { return r.overlaps() > 0 }},
			},
		},
		"4": {
			"file": {
				{name: "a resource that ignores tokens, with file locks", found: guarded}, // On servers other than Redis, late writes take minutes.
				{"Err does not check the inode", []mutants.Edit{
					{File: "file/internal/lockfile/claim.go", Old: "\tc.file.checkInode()\n", New: ""},
				}, func(r Report) bool { return r.overlaps() > 0 }},
			},
			"redis": {
				{"a resource that does not look at tokens", []mutants.Edit{
					{File: "internal/verify/judge/register_linux.go", Old: "if token < seen {", New: "if false {"},
					{File: "internal/verify/judge/register_linux.go", Old: "if token == seen || ", New: "if "},
				}, func(r Report) bool { return r.StaleWrites > 0 && guarded(r) }},
				{"permits with the same token", []mutants.Edit{
					{File: "redis/internal/script/shared_queue.lua", Old: "if last and tonumber(last) >= token then token = last + 1 end", New: "if last then token = tonumber(last) end"},
				}, func(r Report) bool { return violatesRule(r, `"semaphore`) }},
				{"a hold that counts the provider's lease instead of its own", []mutants.Edit{
					{File: "core/driver/lock.go", Old: "Duration: cmp.Or(m.terms.Lease, m.engine.cfg.Lease)", New: "Duration: max(m.terms.Lease, m.engine.cfg.Lease)"},
					// Also before its first renewal: few holds here last until then.
					{File: "core/internal/lease/scheduler.go", Old: "deadline: start.After(granted)", New: "deadline: start.After(max(granted, s.cfg.Duration))"},
				}, func(r Report) bool { return r.PartitionsUnnoticed > 0 }},
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			program.find(t, Config{
				// These faults give the most holds to judge, and destroy the stored tokens.
				Settings: map[string]string{"restart": "appendonly", "login": "default", "pool": "default", "limits": "default", "data": "removed", "eviction": noEviction, "names": "namespace"},
				For:      3 * time.Second, KillEvery: 400 * time.Millisecond, StopEvery: 50 * time.Millisecond, FaultEvery: 20 * time.Millisecond, CutOffEvery: 100 * time.Millisecond,
			})
		})
	}
}

// Leftovers and lost wake-ups are found in the recovery phase alone. So are the defects of values,
// jobs, elections, permits and imports that need no fault to show.
func TestNightlyDefectsAreFoundInRecovery(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	program{
		"redis": {
			{"a key that never expires", []mutants.Edit{
				{File: "redis/internal/script/queue.lua", Old: "if redis.call('EXISTS', KEYS[2]) == 0 then redis.call('DEL', KEYS[4]) end", New: ""},
				{File: "redis/internal/script/queue.lua", Old: "  redis.call('PEXPIRE', KEYS[4], ms)\n", New: ""},
			}, func(r Report) bool { return len(r.Leftovers) > 0 }},
			{"a grant without a notification", []mutants.Edit{
				{File: "redis/internal/script/queue.lua", Old: "local function notifyGrant(inst, seq, token)\n", New: "local function notifyGrant(inst, seq, token)\n  if true then return end\n"},
				{File: "redis/internal/script/lock_poll.lua", Old: "elseif holder and holder == string.match", New: "elseif false and holder == string.match"},
			}, func(r Report) bool { return r.Failures > 0 }},
			{"a value that is confirmed and not replaced", []mutants.Edit{
				{File: "redis/internal/script/lock_write_value.lua", Old: "ARGV[3], 'PX', @VALUE_RETENTION@)", New: "ARGV[3], 'PX', @VALUE_RETENTION@, 'NX')"},
			}, breaks("returns an older value")},
			{"an import that leaves the exported hold for the next one", []mutants.Edit{
				{File: "redis/internal/script/lock_import.lua", Old: "if holder ~= ARGV[5] or string.find(imported, ARGV[5] .. ' ', 1, true) then", New: "if false then"},
			}, breaks("another hold came after the export")},
		},
		"file": {
			{"a job that is not looked up again under the lock", []mutants.Edit{
				{File: "core/once.go", Old: "done, err := readUnlessDone(ctx, lock, slot)", New: "done, err := readDone(ctx, lock)"},
				{File: "core/job_call.go", Old: "done, err := c.readDone(ctx)", New: "done, err := readDone(ctx, j.lock)"},
			}, breaks("runs again")},
			{"a leader that is not announced", []mutants.Edit{
				{File: "core/election.go", Old: "WriteValue(ctx, h, electionPrefix+e.identity)", New: `WriteValue(ctx, h, "")`},
			}, breaks("names nobody")},
			{"one permit that is counted twice", []mutants.Edit{
				{File: "core/permits.go", Old: "min(n, ended+maxQueuedPermits)", New: "1"},
				{File: "core/permits.go", Old: "r.err = c.addResult(s.lock.Acquire(waiting))",
					New: "h, err := s.lock.Acquire(waiting)\n\t\tif r.err = c.addResult(h, err); err == nil {\n\t\t\tc.add(h)\n\t\t}"},
			}, func(r Report) bool { return r.Violations[core.KindSemaphore] > 0 && violatesRule(r, `"semaphore`) }},
		},
	}.find(t, Config{For: time.Second, Recovery: time.Second, Patience: 2 * time.Second, Settings: map[string]string{"data": "kept", "eviction": noEviction, "names": "namespace"}})
}

// A hold that is lost without a fault violates no rule of exclusion, and still fails the command.
func TestNightlyDefectsFailTheCommandByALossInRecovery(t *testing.T) {
	locktest.Nightly(t)
	command := build(t, mutants.Edit{ // No lease is renewed.
		File: "core/internal/lease/batch.go", Old: "s.cfg.RenewEach(ctx, holders, b.record)", New: "_ = ctx",
	})
	// One hold in a hundred outlasts its lease. The load is light and the rounds are many, so that some are judged.
	cmd := exec.CommandContext(t.Context(), command, strings.Fields(
		"-backend redis -processes 2 -actors 4 -for 600ms -round 100ms -recovery 1s -kill 0 -stop 0 -stall 0 -harm 0 -cut 0 -set eviction="+noEviction)...)
	out, _ := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() == 3 {
		t.Skipf("%s", out)
	}
	require.Equal(t, 1, cmd.ProcessState.ExitCode(), "%s", out)
	require.Contains(t, string(out), "FAILED redis: "+checkRecoveryLosses, "a violation would be listed first")
}

// Some defects show under one kind of fault only. Each needs its own server and run.
func TestNightlyDefectsAreFoundByOneFault(t *testing.T) {
	locktest.Nightly(t)
	for class, program := range map[string]program{
		classCommit: {"sqldb-postgres": {
			{"a commit that has failed counts", []mutants.Edit{
				{File: "sqldb/store.go", Old: "true\n\t\treturn err\n\t}, text, args...)\n\treturn r, done && err == nil, err", New: "true\n\t\treturn err\n\t}, text, args...)\n\treturn r, done, err"},
				{File: "sqldb/store.go", Old: "\t\t\tr = record.Record{}\n\t\t\tdone = false\n", New: ""},
			}, func(r Report) bool { return r.overlaps() > 0 || len(r.HistoryErrors) > 0 }},
		}},
		classDuplicated: {"redis": {
			{"a late copy of a write replaces a later value", []mutants.Edit{
				{File: "redis/internal/script/lock_write_value.lua", Old: "if writer == ARGV[1] and ", New: "if false and "},
			}, breaks("returns an older value")},
		}},
	} {
		t.Run(class, func(t *testing.T) {
			program.find(t, Config{
				For: 10 * time.Second, FaultEvery: 100 * time.Millisecond, Faults: class, Settings: map[string]string{"data": "kept", "eviction": noEviction, "names": "namespace"},
				Processes: 4, Actors: 3, Objects: []Object{{Kind: core.KindLock, Name: "a"}, {Kind: core.KindLock, Name: "b"}, {Kind: core.KindLock, Name: "c"}},
			})
		})
	}
}

// A program has defects, by the backend that is to find them.
type program map[string][]plantedDefect

func (p program) find(t *testing.T, cfg Config) {
	t.Helper()
	var edits []mutants.Edit
	for _, defects := range p {
		for _, d := range defects {
			edits = append(edits, d.edits...)
		}
	}
	cfg.Worker = build(t, edits...)
	for backend, defects := range p {
		t.Run(backend, func(t *testing.T) { find(t, backend, cfg, defects) })
	}
}

// find tortures until each defect has been found, which takes a moment. What one torture has
// found counts for the next.
func find(t *testing.T, backend string, cfg Config, defects []plantedDefect) {
	t.Helper()
	missing := func(r Report) (names []string) {
		for _, d := range defects {
			if !d.found(r) {
				names = append(names, d.name)
			}
		}
		return names
	}
	var all Report
	cfg.Found = func(r Report) bool { return len(missing(all.plus(r))) == 0 }
	for range 20 {
		rep, err := Torture(t.Context(), backend, cfg)
		skipIfUnavailable(t, err)
		if all = all.plus(rep); len(missing(all)) == 0 {
			return
		}
		t.Logf("not found yet: %q; the error is %v\n%v", missing(all), err, rep)
	}
	t.Errorf("not found: %q", missing(all))
}

// On a server that is kept full, locks need their guards.
func TestNightlyDefectsAreFoundOnAFullServer(t *testing.T) {
	locktest.Nightly(t)
	program{"redis": {
		{"an evicted object is not restored", []mutants.Edit{
			{File: "redis/internal/script/guarded.lua", Old: "if existed[state] == 1 and redis.call('EXISTS', state) == 0 then", New: "if false then"},
		}, func(r Report) bool { return r.overlaps() > 0 || len(r.HistoryErrors) > 0 }},
	}}.find(t, Config{For: 5 * time.Second, Settings: map[string]string{"data": "kept", "eviction": "volatile-ttl"}})
}

// With end_silent_sessions, a hold that was granted after a wait must end too.
func TestNightlyDefectsAreFoundInSilentSessions(t *testing.T) {
	locktest.Nightly(t)
	program{"postgres": {
		{"a wait turns the limit off", []mutants.Edit{
			{File: "postgres/internal/session/sql.go", Old: "f.SilenceLimit.Milliseconds()", New: "0"},
		}, func(r Report) bool { return strings.Contains(r.FirstFailure, "has not ended the silent sessions") }},
	}}.find(t, Config{
		For: 5 * time.Second, StopEvery: 100 * time.Millisecond, Patience: 15 * time.Second, Settings: map[string]string{"silent_sessions": "all-end"},
		Processes: 4, Actors: 1, Objects: []Object{{Kind: core.KindSemaphore, Name: "a", Limit: 1}},
	})
}

// This defect needs a partition without other faults: a reset of the connection would tell the holder of its loss.
func TestNightlyDefectsAreFoundInAPartition(t *testing.T) {
	locktest.Nightly(t)
	program{"postgres": {
		{"an unresponsive server never times out", []mutants.Edit{
			{File: "postgres/internal/session/monitor.go", Old: "due := m.replyDue()", New: "due := m.replyDue().Add(time.Hour)"},
			{File: "postgres/internal/holds/claim.go", Old: "return c.session.Confirm()", New: "return nil"},
		}, func(r Report) bool { return r.PartitionsUnnoticed > 0 }},
	}}.find(t, Config{For: 3 * time.Second, CutOffEvery: 100 * time.Millisecond})
}
