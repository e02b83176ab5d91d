package runner

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/crontab"
)

var (
	simulatedDays = flag.Int("days", 4, "the length of TestSimulatedAlertsAreTrue… and TestReportsAreTrue…")
	yearSeed      = flag.Uint64("seed", 1, "their seed")
)

const (
	grace      = 5 * time.Minute // the default of --grace
	impossible = "0 0 31 2 *"
)

// A draft is a line as its owner edits it.
type draft struct {
	schedule string
	fails    bool
	removed  bool
}

// namedDrafts is how many of the lines have a name.
const namedDrafts = 3

// A year deploys edits of a crontab, and knows which alerts are true. It learns that from the files and the commands,
// and never from the backend.
type year struct {
	*site
	random  *rand.Rand
	drafts  [5]draft
	runners []*simulatedRunner
	diary   []string // what was done, for the message of a failure

	lines   map[string]crontab.Job // those of the latest file that are turned on
	since   map[string]time.Time   // after which a due time of the line needs a run
	failed  map[string]bool        // whether the job's last command has failed
	rolling map[string]bool        // the jobs that only some runners have, so that a failure may count or not
	down    bool                   // no runner has any line, so no alert is false
	alerts  int                    // the true ones so far
}

// Lines are changed, broken, corrected, turned off, removed and restored, while old and new runners overlap. At each
// step, the status of each job has a problem if and only if something is wrong with that job.
func TestSimulatedAlertsAreTrueThroughDeployments(t *testing.T) {
	for _, prune := range []bool{false, true} {
		t.Run(fmt.Sprint("prune=", prune), func(t *testing.T) {
			t.Parallel()
			simulate(t, func(t *testing.T, s *site) {
				s.prune = prune
				y := &year{site: s, random: rand.New(rand.NewPCG(*yearSeed, 0)), since: map[string]time.Time{}, failed: map[string]bool{}, rolling: map[string]bool{}}
				y.note("the first deployment")
				for i := range y.drafts {
					y.drafts[i].schedule = y.anySchedule()
				}
				y.replaceRunners(y.publish())
				for end := time.Now().AddDate(0, 0, *simulatedDays); time.Now().Before(end); {
					y.nextEvent()
				}
				if y.alerts == 0 {
					t.Error("nothing has gone wrong")
				}
				t.Logf("%d events, %d true alerts", len(y.diary), y.alerts)
			})
		})
	}
}

func (y *year) anySchedule() string {
	all := []string{"*/10 * * * *", "0 * * * *", "0 */3 * * *", "0 8-17 * * *", "0 2 * * *", "0 2 * * mon-fri", "0 4 1 * *"}
	return all[y.random.IntN(len(all))]
}

func (y *year) note(what string) {
	y.diary = append(y.diary, time.Now().UTC().Format(time.DateTime)+" "+what)
}

// nextEvent comes shortly before a full hour, so that old runners often make one more start.
func (y *year) nextEvent() {
	y.pass(60*y.random.IntN(3) + 115 - time.Now().UTC().Minute() - y.random.IntN(10))
	before := y.drafts
	switch kind := y.random.IntN(10); {
	case kind == 0:
		y.note("all runners die")
		y.stopRunners(y.runners)
		y.outage(func(text string) { y.runners = []*simulatedRunner{y.start(text), y.start(text)} })
	case kind == 1:
		y.note("the file becomes blank")
		y.writeAll("\n", false)
		y.pass(20)
		y.writeAll("\n", true)
		y.outage(func(text string) { y.writeAll(text, false) })
	case kind < 5:
		y.note("reloads")
		text := y.edit(true)
		y.runners[0].write(text, false)
		y.pass(y.random.IntN(20))
		y.runners[1].write(text, false)
	default:
		y.note("a rolling deployment")
		y.replaceRunners(y.edit(y.prune))
		if kind == 5 {
			y.note("a rollback")
			y.drafts = before
			y.replaceRunners(y.publish())
		}
	}
	y.pass(1)
	clear(y.rolling)
}

func (y *year) outage(repair func(text string)) {
	y.down = true
	y.pass(1 + y.random.IntN(300))
	repair(y.publish())
	y.pass(1)
	y.down = false
}

func (y *year) writeAll(text string, signal bool) {
	for _, r := range y.runners {
		r.write(text, signal)
	}
}

func (y *year) stopRunners(runners []*simulatedRunner) {
	for _, r := range runners {
		r.stop()
	}
}

func (y *year) replaceRunners(text string) {
	old := y.runners
	y.runners = nil
	for range 2 {
		y.runners = append(y.runners, y.start(text))
		y.pass(y.random.IntN(12))
	}
	y.stopRunners(old)
}

// edit changes some lines, and returns the file. Without --prune, only a reload may remove a job; see docs/crontab.md.
func (y *year) edit(mayRemove bool) string {
	for range 3 {
		i := y.random.IntN(len(y.drafts))
		if !mayRemove {
			i %= namedDrafts
		}
		switch d, kind := &y.drafts[i], y.random.IntN(6); {
		case kind == 0 && i < namedDrafts:
			d.schedule = impossible
		case kind == 1 && mayRemove && i > 0:
			d.removed = !d.removed
		case kind < 3, i >= namedDrafts: // Each edit of a line without a name adds a job to the list.
			d.fails = !d.fails
		default:
			d.schedule = y.anySchedule()
		}
	}
	return y.publish()
}

// publish returns the file, whose lines are the truth from now on.
func (y *year) publish() string {
	var text strings.Builder
	for i, d := range y.drafts {
		if d.removed {
			continue
		}
		if i < namedDrafts {
			fmt.Fprintf(&text, "# distlock: line-%d\n", i)
		}
		fmt.Fprintln(&text, d.schedule, !d.fails, i)
	}
	y.diary[len(y.diary)-1] += "\n" + text.String()
	file, err := crontab.Parse(text.String(), defaultOptions())
	if err != nil {
		y.t.Fatal(err)
	}
	before := y.lines
	y.lines = make(map[string]crontab.Job)
	for _, line := range slices.DeleteFunc(file.Jobs, func(line crontab.Job) bool { return line.Schedule == nil }) {
		y.lines[line.Name] = line
		if before[line.Name].Expression != line.Expression {
			y.since[line.Name] = time.Now()
		}
	}
	for name := range before {
		if _, stays := y.lines[name]; !stays {
			y.rolling[name] = true
		}
	}
	return text.String()
}

// pass lets that many minutes pass, and judges the status after each.
func (y *year) pass(minutes int) {
	for range minutes {
		runs, _, _ := y.after(time.Minute)
		for _, run := range runs {
			name := run.variable("DISTLOCK_NAME")
			y.since[name] = run.at
			y.failed[name] = run.fails()
		}
		jobs := y.jobs()
		for name := range y.since {
			job, listed := jobs[name]
			line, wanted := y.lines[name]
			overdue := wanted && time.Since(line.Schedule.Next(y.since[name])) > grace
			fails := wanted && y.failed[name]
			undecided := y.rolling[name] && y.failed[name]
			switch alert := listed && !job.Healthy(); {
			case overdue && !y.down:
				y.fail("a due time has had no run", job)
			case undecided:
			case overdue, fails:
				if y.alerts++; !alert {
					y.fail("an alert is missing", job)
				}
			case alert && !y.down:
				y.fail("a false alert", job)
			}
		}
	}
}

func (y *year) fail(what string, job any) {
	y.t.Fatalf("seed %d, %v: %s: %+v\nafter:\n%s", *yearSeed, time.Now().UTC(), what, job, strings.Join(y.diary[max(len(y.diary)-3, 0):], "\n"))
}

// The record has the start of a runner in whole seconds.
func TestRollbackWithinASecondRetiresAFailedLine(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		s.prune = true
		const broken = "# distlock: broken\n0 2 * * * false\n"
		first := s.start(broken)
		s.after(3 * time.Hour)
		first.stop()
		if err := distlock.NewJob(s.monitor, "broken", nil, nil).Retire(t.Context()); err != nil {
			t.Fatal(err)
		}
		last := s.start(broken)
		s.after(0)
		last.stop()
		s.start("0 2 * * * true\n")
		s.after(2 * time.Minute)
		if job := s.jobs()["broken"]; !job.Retired {
			t.Errorf("the job is not retired: %+v", job)
		}
	})
}

func TestRollbackWithinASecondKeepsTheAlertOfARestoredLine(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		const broken = "# distlock: broken\n0 2 * * * false\n"
		first := s.start(broken)
		s.after(3 * time.Hour)
		first.stop()
		turnedOff := s.start("# distlock: broken\n" + impossible + " false\n")
		s.start(broken)
		s.after(2 * time.Minute)
		turnedOff.stop()
		if job := s.jobs()["broken"]; job.Healthy() {
			t.Errorf("the job raises no alert: %+v", job)
		}
	})
}
