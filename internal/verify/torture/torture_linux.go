package torture

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/verify/judge"
)

// A Config configures a run. The intervals are averages, so that several faults coincide now and
// then.
type Config struct {
	Worker    string // the worker program, which calls RunIfWorker
	Dir       string // for what the processes share; "": in memory, and removed if nothing is found
	Processes int
	Actors    int // goroutines of each
	Objects   []Object

	// Rest slows the actors down, for servers whose requests are expensive. An actor pauses for up to
	// this long after each operation, and half of the critical sections last up to as long,
	// so that there are still holders to kill. 0: the actors work as fast as they can.
	Rest time.Duration

	// Schemes are those that the worker passes to RunIfWorker. The controller needs them to inspect
	// and break locks.
	Schemes []lockurl.Scheme

	// Settings fixes the values of some settings, by their names in the report. All others are
	// picked at random for each process, or for each round if all processes must agree.
	Settings map[string]string

	// Fence is "postgres" or "mariadb": a further server, on which the holders run fenced transactions; "": none.
	Fence string

	// FenceClockJumps makes PruneFences delete rows right after their use, as if the clock of that server kept
	// jumping ahead. Only Handle.Err then stops a former holder, so select Faults that end no hold unnoticed.
	FenceClockJumps bool

	// Slow gives the clients their default settings, and delays every reply in the recovery phase by as much as
	// the manual allows. A single request may time out there. See [SlowRun].
	Slow bool

	// Faults selects the faults whose line in the report contains this text; "": all.
	Faults string

	For         time.Duration // the total length of the fault phases
	Round       time.Duration // the longest fault phase, after which come recovery, checks and new servers; 0: no limit
	Recovery    time.Duration // the length of the recovery phase, in which all acquires must succeed; 0: none
	Patience    time.Duration // the timeout of an acquire in the recovery phase; 0: half a minute
	KillEvery   time.Duration // a process is killed, half of the time a holder; 0: never
	StopEvery   time.Duration // a process is paused for longer than the lease, likewise; 0: never
	StallEvery  time.Duration // a waiter is paused for seconds, until others have overtaken it; 0: never
	FaultEvery  time.Duration // a server or its network has a fault, one at a time; 0: never
	CutOffEvery time.Duration // a holder is cut off from its servers, up to two at a time; 0: never

	// Until ends the run early when these targets are reached. If it is set, a run that ends
	// without reaching them has failed.
	Until Targets

	// ExtraRounds is how many rounds of half the length may be added at the end, while too little of the
	// timing has been judged. The findings of the earlier rounds still count.
	ExtraRounds int

	// Found ends the run early if it returns true for the results so far; nil: never.
	Found func(Report) bool

	// Progress, unless it is nil, gets the results so far, about twice a minute.
	Progress func(Report)
}

// DefaultConfig returns the load and the fault rates that suit a backend.
//
// A process that is paused or cut off is out of action for about two leases, and a killed one leaves
// holds and waiters behind for one. So the rates must fall as the lease grows. Otherwise nearly all
// processes are out of action, the others are killed before the dead waiters ahead of them expire,
// and a correct backend grants nothing. Server faults must leave time between them too: each election
// in etcd restarts the leases of the dead.
func DefaultConfig(backend string) Config {
	for _, b := range backends.All() {
		if b.Name != backend || b.Torture == nil {
			continue
		}
		return Config{
			Processes: 8, Actors: 2, Objects: objects(8), Rest: time.Second, Round: 5 * time.Minute, Recovery: 6 * time.Second,
			KillEvery: 220 * time.Millisecond, StopEvery: 8 * time.Second, StallEvery: 30 * time.Second, FaultEvery: b.Torture.FaultEvery, CutOffEvery: 15 * time.Second,
		}
	}
	return Config{
		Processes: 12, Actors: 5, Round: time.Minute, Recovery: 3 * time.Second,
		KillEvery: 70 * time.Millisecond, StopEvery: 500 * time.Millisecond, StallEvery: 10 * time.Second, FaultEvery: 300 * time.Millisecond, CutOffEvery: 500 * time.Millisecond,
	}
}

// withDefaults fills in the defaults: 60 actors on 24 objects. More processes with fewer actors would
// mostly keep the machine busy with scheduling.
func (cfg Config) withDefaults() Config {
	if cfg.Processes == 0 {
		cfg.Processes, cfg.Actors = 12, 5
	}
	if cfg.Objects == nil {
		cfg.Objects = objects(5)
	}
	if cfg.Patience == 0 {
		cfg.Patience = 30 * time.Second
	}
	if cfg.Round == 0 || cfg.Round > cfg.For {
		cfg.Round = cfg.For
	}
	return cfg
}

// objects returns four objects for each of so many names, and a job and an election for two in five
// of the names. A semaphore of one permit is a lock, so its tokens are judged like those of a lock.
func objects(names int) (all []Object) {
	name := func(i int) string { return string(rune('a' + i)) }
	for i := range names {
		all = append(all,
			Object{Kind: core.KindLock, Name: name(i)}, Object{Kind: core.KindRWLock, Name: name(i)},
			Object{Kind: core.KindSemaphore, Name: name(i), Limit: 3}, Object{Kind: core.KindSemaphore, Name: name(i) + "-alone", Limit: 1})
	}
	for i := range names * 2 / 5 {
		all = append(all,
			Object{Kind: core.KindLock, Name: name(i) + "-job", Use: Jobs, Operated: i%2 == 1},
			Object{Kind: core.KindLock, Name: name(i) + "-leader", Use: Election})
	}
	return all
}

// nextRound returns the configuration of the round that follows those of a report, and takes that round
// out of cfg.For or cfg.ExtraRounds. It reports false if the run is over.
func nextRound(cfg *Config, so Report) (round Config, ok bool) {
	round = *cfg
	round.Dir = filepath.Join(cfg.Dir, fmt.Sprint("round-", so.Rounds))
	reached := so.Rounds > 0 && cfg.Until != (Targets{}) && len(so.Unmet(cfg.Until)) == 0
	switch {
	case so.Err() != nil:
		return round, false
	case cfg.For > 0 && !reached:
		round.For = min(cfg.For, cfg.Round)
		cfg.For -= round.For
	case cfg.ExtraRounds > 0 && !so.judgedEnough():
		round.For = cfg.Round / 2
		round.Until = Targets{}
		cfg.ExtraRounds--
	default:
		return round, false
	}
	return round, true
}

// Torture starts the servers of a backend, runs workers under faults, and reports. An error means
// that the run itself failed; violations are in the report.
func Torture(ctx context.Context, backend string, cfg Config) (all Report, err error) {
	disableDriverLogs()
	cfg = cfg.withDefaults()
	if cfg.Processes < 2 || cfg.Actors < 1 || cfg.Processes*cfg.Actors > judge.Actors {
		return all, fmt.Errorf("%d processes with %d actors each: there must be at least 2 processes, and from 2 to %d actors in all", cfg.Processes, cfg.Actors, judge.Actors)
	}
	if cfg.Dir == "" {
		if cfg.Dir, err = makeMemoryDir(); err != nil {
			return all, err
		}
		defer func() {
			if err == nil && (all.Err() == nil || cfg.Found != nil) {
				err = os.RemoveAll(cfg.Dir)
			}
		}()
	}
	all = Report{Backend: backend, Dir: cfg.Dir}
	settings := &settingsPool{fixed: cfg.Settings}
	left := cfg
	for n := 0; ; n++ {
		one, ok := nextRound(&left, all)
		if !ok {
			break
		}
		rep, err := runRound(ctx, backend, one, settings, all)
		all = all.plus(rep)
		if err != nil {
			return all, fmt.Errorf("round %d: %w", n, err)
		}
		if rep.Err() == nil {
			err = os.RemoveAll(one.Dir) // Otherwise the histories are needed for debugging.
		}
		if err != nil {
			return all, err
		}
	}
	if lacks := all.Unmet(cfg.Until); len(lacks) > 0 && all.Err() == nil {
		return all, fmt.Errorf("%v of faults were not enough for %s", cfg.For, strings.Join(lacks, ", "))
	}
	return all, nil
}

// makeMemoryDir makes a directory in memory, if possible. On a disk, the processes' reports to the
// judge would wait for the disk.
func makeMemoryDir() (string, error) {
	const shm = "/dev/shm"
	if info, err := os.Stat(shm); err == nil && info.IsDir() {
		if dir, err := os.MkdirTemp(shm, "torture"); err == nil {
			return dir, nil
		}
	}
	return os.MkdirTemp("", "torture")
}

// runRound runs one round. before is the result of the earlier rounds.
func runRound(ctx context.Context, backend string, cfg Config, settings *settingsPool, before Report) (rep Report, err error) {
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return rep, err
	}
	start := startBackend
	if cfg.Slow {
		start = startSlowBackend
	}
	p, err := start(ctx, backend, settings)
	if err != nil {
		return rep, err
	}
	p.schemes = cfg.Schemes
	defer func() { err = errors.Join(err, p.Close()) }()
	if err := p.startFenced(ctx, cfg.Fence); err != nil {
		return rep, err
	}
	p.faults = slices.DeleteFunc(p.faults, func(h fault) bool { return !strings.Contains(h.class+": "+h.name, cfg.Faults) })
	if len(p.faults) == 0 {
		cfg.FaultEvery = 0
	}
	if len(p.networks) == 0 {
		cfg.CutOffEvery = 0
	}
	return runWorkers(ctx, p, cfg, before)
}
