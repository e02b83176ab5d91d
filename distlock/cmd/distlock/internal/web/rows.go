package web

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/status"
)

// A look is the class of an outcome in the style sheet, and the name of its icon.
type look string

const (
	lookGood    look = "good"
	lookRunning look = "busy"
	lookWarning look = "warn"
	lookBad     look = "bad"
)

func lookOf(outcome distlock.JobState) look {
	switch outcome {
	case distlock.JobSucceeded:
		return lookGood
	case distlock.JobRunning, distlock.JobScheduled, distlock.JobSkipped:
		return lookRunning
	case distlock.JobStopped, distlock.JobInterrupted:
		return lookWarning
	default:
		return lookBad
	}
}

// A badge is a state or an outcome.
type badge struct {
	Text string
	Look look
}

type jobRow struct {
	ID, Name, Problem    string
	State                badge
	LastSuccess, NextDue moment
	PausedUntil          moment
	Schedule, Output     string
	Advice               string
	Source               string    // the file and the number of the job's line, or ""
	Attempts             []attempt // the newest first
	Partial              bool      // The history has not been read, so only the last attempt is known.
	Summary              string    // of the strip, for a screen reader
}

type attempt struct {
	ID                                      string
	Outcome                                 badge
	Slot, Start, Host, Program, Took, Cause string
	Number                                  int
	Missed                                  string // the slots before it that nobody has begun, or ""
	Height                                  int    // of its bar, from 1 to maxHeight
}

// maxHeight is the number of heights that the style sheet has.
const maxHeight = 10

// idOf returns the id of an element, which stays the same when the page is refreshed.
func idOf(kind, name string) string {
	sum := sha256.Sum256([]byte(name))
	return kind + "-" + hex.EncodeToString(sum[:8])
}

func newJobRow(job distlock.JobStatus, runs []distlock.JobRun, now time.Time) jobRow {
	row := jobRow{
		ID: idOf("job", job.Name), Name: nameText(job.Name), Problem: plain(job.Problem()), State: stateOf(job),
		LastSuccess: momentOf(job.LastSuccess, now), NextDue: momentOf(job.NextDue, now), Partial: runs == nil,
		PausedUntil: momentOf(job.PausedUntil, now), Schedule: plain(job.Schedule), Output: plain(strings.ReplaceAll(job.Output, "\t", " ")),
	}
	if !job.NextDue.IsZero() && job.NextDue.Before(job.PausedUntil) {
		row.NextDue = moment{Relative: "after the pause", Exact: "after " + row.PausedUntil.Exact}
	}
	if job.Retired {
		row.NextDue.Relative = "never"
	}
	if job.Overdue {
		row.Advice = output.HowToRetire
	}
	if state := string(job.State); row.Problem == state { // The badge says that.
		row.Problem = ""
	} else {
		row.Problem = strings.TrimPrefix(row.Problem, state+": ")
	}
	if row.Partial && job.LastRun != nil {
		runs = []distlock.JobRun{*job.LastRun}
	}
	longest, succeeded := time.Millisecond, 0
	for _, run := range runs {
		d, _ := status.Duration(run, now)
		longest = max(longest, d)
		if run.Outcome == distlock.JobSucceeded {
			succeeded++
		}
	}
	for _, run := range runs {
		a := attempt{
			ID: idOf("run", job.Name+run.Start.String()+run.Owner.String()), Outcome: badge{plain(string(run.Outcome)), lookOf(run.Outcome)},
			Slot: momentOf(run.Slot, now).Exact, Start: momentOf(run.Start, now).Exact, Number: run.Attempt,
			Host: cmp.Or(plain(run.Owner.Host), "unknown"), Program: plain(run.Owner.String()), Cause: plain(run.Error),
			Took: "unknown", Height: maxHeight / 2,
		}
		if d, known := status.Duration(run, now); known {
			a.Took, a.Height = durationText(d), max(int(math.Round(maxHeight*float64(d)/float64(longest))), 1)
		}
		if run.Missed > 0 {
			a.Missed = output.Plural(run.Missed, "slot", "slots")
		}
		row.Attempts = append(row.Attempts, a)
	}
	row.Summary = output.Plural(len(runs), "attempt", "attempts") + ", " + number(succeeded) + " succeeded"
	return row
}

// Strip returns the attempts in the order of time.
func (r jobRow) Strip() []attempt {
	strip := slices.Clone(r.Attempts)
	slices.Reverse(strip)
	return strip
}

// stateOf returns the word that says most about a job. A job that needs attention never looks good.
func stateOf(job distlock.JobStatus) badge {
	switch b := (badge{string(job.State), lookOf(job.State)}); {
	case job.Retired && job.State != distlock.JobRunning:
		return badge{"retired", lookRunning}
	case job.Healthy() && !job.PausedUntil.IsZero() && job.State != distlock.JobRunning:
		return badge{"paused", lookWarning}
	case job.Healthy():
		return b
	case job.State == distlock.JobFailed && job.LastRun != nil && job.StartError == "":
		return badge{plain(string(job.LastRun.Outcome)), lookBad}
	case b.Look == lookBad || b.Look == lookWarning:
		return b
	case job.OverTime:
		return badge{"over time", lookWarning}
	case job.Overdue:
		return badge{"overdue", lookWarning}
	default:
		return badge{b.Text, lookWarning}
	}
}

type lockRow struct {
	ID, Name, Kind   string
	Holder, Age      string // of the oldest hold; "" if there is none
	Holders, Waiters int
	Limit            int
	Users            []lockUser
	MoreUsers        int
	Silent           int // holders that seem to be dead or paused
}

// A lockUser holds a lock or waits for it.
type lockUser struct {
	Role, Owner, Age string
	Token            uint64
	SilentFor        string // of a holder that seems to be dead or paused, or ""
}

// maxUsers is how many holders, and how many waiters, are shown for one lock.
const maxUsers = 20

func newLockRow(lock distlock.Status, now time.Time) lockRow {
	row := lockRow{
		ID: idOf("lock", string(lock.Kind)+":"+lock.Name), Name: nameText(lock.Name), Kind: plain(string(lock.Kind)),
		Holders: len(lock.Holders), Waiters: len(lock.Waiters), Limit: lock.Limit,
	}
	user := func(role string, owner distlock.Owner, shared bool, since time.Time, token uint64) lockUser {
		u := lockUser{Role: role, Owner: plain(owner.String()), Age: "unknown", Token: token}
		if shared {
			u.Role += ", shared"
		}
		if !since.IsZero() {
			u.Age = durationText(now.Sub(since).Truncate(time.Second))
		}
		return u
	}
	holders := slices.SortedStableFunc(slices.Values(lock.Holders), func(a, b distlock.Holder) int {
		return cmp.Or(a.Since, now).Compare(cmp.Or(b.Since, now))
	})
	for _, h := range holders {
		if !h.SilentSince.IsZero() {
			row.Silent++
		}
	}
	for _, h := range holders[:min(len(holders), maxUsers)] {
		u := user("holds", h.Owner, h.Shared, h.Since, h.Token)
		if !h.SilentSince.IsZero() {
			u.SilentFor = durationText(now.Sub(h.SilentSince).Truncate(time.Second))
		}
		row.Users = append(row.Users, u)
	}
	if len(holders) > 0 {
		row.Holder, row.Age = row.Users[0].Owner, row.Users[0].Age
	}
	for _, w := range lock.Waiters[:min(len(lock.Waiters), maxUsers)] {
		row.Users = append(row.Users, user("waits", w.Owner, w.Shared, w.Since, 0))
	}
	row.MoreUsers = row.Holders + row.Waiters - len(row.Users)
	return row
}
