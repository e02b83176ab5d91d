package runner

import (
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

// A retryRule is a line of a reportYear.
type retryRule struct {
	flags    string
	attempts int  // 0: no limit
	noDelay  bool // only another host retries, so a runner that starts after the report may still succeed
}

// A dueTime has what the hosts have done about one slot of a line.
type dueTime struct {
	name     string
	slot     time.Time
	attempts []*simulatedRun
	reports  []*simulatedRun
}

// A reportYear lets commands take time and fail, hosts die, and the backend refuse the login. It knows which reports
// are true from the commands alone.
type reportYear struct {
	*site
	random    *rand.Rand
	rules     map[string]retryRule
	schedules map[string]string
	runners   []*simulatedRunner
	diary     []string

	open     []*dueTime                     // those that are still judged
	begun    map[string]*dueTime            // the latest of each line
	deaths   map[*simulatedRunner]time.Time // when each host has died
	outages  map[*simulatedRunner]int       // the reports of the present outage
	unstable time.Time                      // when no runner could last use the backend
	refused  time.Time                      // when the backend last refused the login
	edited   time.Time                      // when runners last had different schedules
	counts   map[string]int                 // of the outcomes
}

// settleTime is enough for the leases of dead hosts to end, and for a loop to notice a recovery.
const settleTime = 3 * time.Minute

// While a runner lives, every due time that finally fails is reported, and none that succeeds.
func TestReportsAreTrueThroughCrashes(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, s *site) {
		y := &reportYear{
			site: s, random: rand.New(rand.NewPCG(*yearSeed, 1)), schedules: map[string]string{}, begun: map[string]*dueTime{},
			deaths: map[*simulatedRunner]time.Time{}, outages: map[*simulatedRunner]int{}, counts: map[string]int{},
			rules: map[string]retryRule{
				"plain":   {},
				"once":    {"--attempts 1", 1, false},
				"twice":   {"--attempts 2", 2, true},
				"thrice":  {"--attempts 3", 3, true},
				"delayed": {"--attempts 3 --retry-delay 7m", 3, false},
				"endless": {"--retry-delay 13m", 0, false},
			},
		}
		s.lease = time.Minute
		s.script = scriptRun
		for name := range y.rules {
			y.schedules[name] = "0 * * * *"
		}
		y.addRunners()
		for end := time.Now().AddDate(0, 0, *simulatedDays); time.Now().Before(end); {
			y.nextEvent()
		}
		if len(y.counts) < 4 {
			t.Error("some outcome has never come about")
		}
		t.Logf("%d events: %v", len(y.diary), y.counts)
	})
}

// scriptRun lets a command take up to 20 minutes, or seldom longer than its period, and lets half of them fail.
func scriptRun(run *simulatedRun) {
	if run.Argv[2] == "notify" {
		return
	}
	hash := fnv.New64()
	fmt.Fprint(hash, run.variable("DISTLOCK_NAME"), run.at.Unix())
	random := rand.New(rand.NewPCG(*yearSeed, hash.Sum64()))
	run.code = random.IntN(2)
	run.takes = time.Duration(random.Int64N(int64(20 * time.Minute)))
	if random.IntN(20) == 0 {
		run.takes += time.Hour
	}
}

// addRunners starts runners until there are one to three.
func (y *reportYear) addRunners() {
	var text strings.Builder
	for name, rule := range y.rules {
		fmt.Fprintf(&text, "# distlock: %s --on-failure notify %s\n%s work\n", name, rule.flags, y.schedules[name])
	}
	for n := 1 + y.random.IntN(3); len(y.runners) < n; {
		y.runners = append(y.runners, y.start(text.String()))
	}
}

func (y *reportYear) kill(runners ...*simulatedRunner) {
	for _, r := range runners {
		y.deaths[r] = time.Now()
		r.die()
	}
}

func (y *reportYear) nextEvent() {
	y.pass(20 + y.random.IntN(120))
	if len(y.outages) > 0 {
		y.fail("an outage was reported, but there was none", new(dueTime))
	}
	events := []string{"a host dies", "a host dies", "all hosts die", "a deployment", "an impatient deployment", "a new schedule", "a refused login"}
	event := events[y.random.IntN(len(events))]
	y.diary = append(y.diary, fmt.Sprint(time.Now().UTC().Format(time.DateTime), " ", event, ", runners: ", len(y.runners)))
	old := y.runners
	switch event {
	case "a host dies":
		y.kill(old[0])
		y.runners = old[1:]
		y.pass(y.random.IntN(60))
	case "all hosts die":
		y.kill(old...)
		y.runners = nil
		y.pass(y.random.IntN(120))
	case "a refused login":
		y.refuseLogins()
	case "a new schedule":
		y.schedules[[]string{"plain", "once", "delayed"}[y.random.IntN(3)]] = fmt.Sprint(y.random.IntN(60), " * * * *")
		y.deploy(false)
		y.edited = time.Now()
	default:
		y.deploy(event == "an impatient deployment")
	}
	y.addRunners()
}

func (y *reportYear) deploy(impatient bool) {
	old := y.runners
	y.runners = nil
	y.addRunners()
	for _, r := range old {
		y.pass(y.random.IntN(3))
		r.stopInBackground()
		if impatient {
			r.scheduler.commands.interrupt()
		}
	}
}

func (y *reportYear) refuseLogins() {
	minutes := 1 + y.random.IntN(150)
	y.refuses.Store(true)
	y.pass(minutes)
	y.refuses.Store(false)
	y.pass(2)
	for _, r := range y.runners {
		isMissing := y.outages[r] == 0 && minutes > 66
		if isMissing || y.outages[r] > 1 {
			y.fail(fmt.Sprintf("an outage of %d minutes has %d reports of one runner", minutes, y.outages[r]), new(dueTime))
		}
	}
	clear(y.outages)
}

// pass lets that many minutes pass, and judges the reports after each.
func (y *reportYear) pass(minutes int) {
	for range minutes {
		runs, _, _ := y.after(time.Minute)
		if y.refuses.Load() {
			y.refused = time.Now()
		}
		if y.refuses.Load() || len(y.runners) == 0 {
			y.unstable = time.Now()
		}
		for _, run := range runs {
			y.add(run)
		}
		y.open = slices.DeleteFunc(y.open, y.judge)
	}
}

func (y *reportYear) add(run *simulatedRun) {
	if run.variable("DISTLOCK_EXIT_CODE") == "69" {
		y.outages[run.host]++
		y.counts["outage"]++
		return
	}
	slot, _ := time.Parse(time.RFC3339, run.variable("DISTLOCK_SLOT"))
	due := &dueTime{name: run.variable("DISTLOCK_NAME"), slot: slot}
	if i := slices.IndexFunc(y.open, func(d *dueTime) bool { return d.name == due.name && d.slot.Equal(slot) }); i >= 0 {
		due = y.open[i]
	} else {
		y.open = append(y.open, due)
	}
	if run.Argv[2] == "notify" {
		due.reports = append(due.reports, run)
		return
	}
	due.attempts = append(due.attempts, run)
	y.begun[due.name] = due
}

// judge checks the reports of a due time so far, and returns whether no further one can come.
func (y *reportYear) judge(due *dueTime) (closed bool) {
	if len(due.attempts) == 0 {
		y.fail("a report without an attempt, or a very late one", due)
	}
	rule := y.rules[due.name]
	last := due.attempts[len(due.attempts)-1]
	end := last.end.Load()
	if end == nil {
		return false
	}
	later := y.begun[due.name]
	overtaken := later != due && time.Since(later.attempts[0].at) > time.Minute
	closed = overtaken && time.Since(y.unstable) > 20*time.Minute

	// A runner that has started after a report is free to try again.
	reports := slices.DeleteFunc(slices.Clone(due.reports), func(r *simulatedRun) bool {
		return rule.noDelay && slices.ContainsFunc(due.attempts, func(a *simulatedRun) bool { return a.host.since.After(r.at) })
	})
	// Hosts that cannot share a record may report twice, and take a success that was not stored for a crash.
	metOutage := y.refused.After(due.attempts[0].at)
	metEdit := y.edited.After(due.slot)
	// A host that dies while it waits for a standby takes its report with it.
	death, died := y.deaths[last.host]
	diedWaiting := died && rule.noDelay && end.Code == 1 && death.Sub(end.at) <= takeoverTime

	failedByDefault := rule.flags == "" && end.Code == 1
	exhausted := failedByDefault || len(due.attempts) == rule.attempts
	hadTime := time.Since(end.at) > settleTime && time.Since(y.unstable) > settleTime
	isKnown := overtaken
	if exhausted && !metEdit {
		isKnown = true
	}
	outcome := map[int]string{0: "success", 1: "failure", 143: "cut short"}[end.Code]
	switch {
	case end.Code == 0 && len(reports) > 0 && !metOutage:
		y.fail("a success was reported as a failure", due)
	case end.Code != 0 && isKnown && hadTime && len(due.reports) == 0 && !diedWaiting:
		y.fail("a report is missing", due)
	case len(reports) > 1 && !metOutage:
		y.fail("a failure was reported twice", due)
	case closed:
		y.counts[outcome]++
	}
	return closed
}

func (y *reportYear) fail(what string, due *dueTime) {
	story := slices.Clone(y.diary[max(len(y.diary)-3, 0):])
	for _, run := range slices.Concat(due.attempts, due.reports) {
		text := fmt.Sprintf("%s %s on %p %s", run.at.UTC().Format(time.DateTime), run.Argv[2], run.host, run.variable("DISTLOCK_ERROR"))
		if end := run.end.Load(); end != nil {
			text += fmt.Sprint(" ends with ", end.Code, " at ", end.at.UTC().Format(time.TimeOnly))
		}
		story = append(story, text)
	}
	slices.Sort(story)
	y.refuses.Store(false)
	y.t.Fatalf("seed %d, %v: %s: %s, due %v:\n%s", *yearSeed, time.Now().UTC(), what, due.name, due.slot, strings.Join(story, "\n"))
}
