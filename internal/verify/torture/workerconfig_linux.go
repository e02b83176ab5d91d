package torture

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/internal/verify/history"
	"github.com/distlock/distlock-go/internal/verify/judge"
)

// An Object is a lock, reader-writer lock or semaphore that the processes compete for.
type Object struct {
	Kind  core.Kind
	Name  string
	Limit int // of a semaphore
	Use   Use // of a lock

	// Operated says that a job is also forced, skipped and reset, after which the history says less.
	Operated bool
}

// A Use says what the processes use the value of a lock for.
type Use int

// The uses.
const (
	Values   Use = iota // The processes write and read it, and export and import the holds.
	Jobs                // They call core.Once, and use a core.Job.
	Election            // They campaign, and read the leader.
)

// arena opens the judge's memory about the object.
func (o Object) arena(dir string) (*judge.Arena, error) {
	return judge.OpenArena(filepath.Join(dir, o.Name+"."+string(o.Kind)))
}

// rules returns the rules for the object's history. Tokens grow with each hold, including those of
// permits and readers.
func (o Object) rules() history.Object {
	rules := history.Object{Name: string(o.Kind) + " " + o.Name, Kind: history.Lock, Limit: o.Limit, Tokens: history.Increasing}
	switch {
	case o.Kind == core.KindRWLock:
		rules.Kind = history.RWLock
	case o.Kind == core.KindSemaphore && o.Limit > 1:
		rules.Kind = history.Semaphore
	}
	return rules
}

// workerVar is the environment variable that makes a process a worker. Its value is a WorkerConfig.
const workerVar = "DISTLOCK_TORTURE_JOB"

// A WorkerConfig configures one worker process.
type WorkerConfig struct {
	Settings      []string      // name=value of each setting that was picked, for messages
	RecoveryLease time.Duration // see backend.recoveryLease
	Slow          bool          // see Config.Slow
	RecoveryRest  time.Duration // see backend.recoveryRest

	Client     Client
	Dir        string // of the arenas
	History    string // the file in which the worker records its operations
	Objects    []Object
	Actors     int // how many goroutines it has; the first one's actor is on standard input
	Lease      time.Duration
	OwnLeases  []time.Duration // lease durations that some holds use instead
	Exports    bool            // Holds can be exported.
	Bound      time.Duration
	MaxSilence time.Duration // see backend.maxSilence
	Patience   time.Duration // the timeout of an acquire in the recovery phase
	Rest       time.Duration // see Config.Rest
	Fence      *FenceClient  // see Config.Fence; or nil
	Member     int           // unless it is 0, the process is that member of a partition group, and uses only Client
}

func (c WorkerConfig) environ() string {
	text, _ := json.Marshal(c) // All fields can be encoded.
	return workerVar + "=" + string(text)
}

// RunIfWorker runs the process as a worker if its environment says so, and does not return then. A
// worker program calls it first. The schemes are those that [Client].URL may have beyond the
// built-in ones.
func RunIfWorker(schemes ...lockurl.Scheme) {
	text, ok := os.LookupEnv(workerVar)
	if !ok {
		return
	}
	slog.SetDefault(slog.New(slog.DiscardHandler)) // Providers would log each job that a fault interrupts.
	var j WorkerConfig
	err := json.Unmarshal([]byte(text), &j)
	if err == nil && j.Member != 0 {
		err = j.runMember(schemes)
	} else if err == nil {
		err = j.run(schemes)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "torture worker:", err)
		os.Exit(1)
	}
	os.Exit(0)
}
