//go:build linux

package footprint

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/distlock/distlock-go/core/locktest"
)

const (
	period = 30 * time.Second

	// statementTexts is more than the different statements that a provider has. A text with a name or a time in it would
	// add an entry for each of the 60 waits of the jobs' standbys, and for most of the 200 orders of the burst.
	statementTexts = 40

	// A hold is one write that takes the lock or joins its queue, and one that releases it. The third
	// is for a slow machine, on which a waiter has to refresh its place.
	writesOfAHold = 3

	// Each job and the election of each replica may need a new connection when the runs begin, and again when they end.
	loginsOfAPeriod = Replicas * (Jobs + 1) * 2

	// commitsOfARun are those of all replicas for one run of a job on a table.
	commitsOfARun = 13

	// The leader renews after each third of its lease, and each standby refreshes its place after each half.
	// A period can begin and end with such a write, so it may have one more.
	lease             = 15 * time.Second
	commitsOfElection = int(period/(lease/3)+1) + (Replicas-1)*int(period/(lease/2)+1)
)

// A limit is what distlock may cost one kind of server. On Redis, each command counts as a commit.
type limit struct {
	idleConnections  int // of one replica
	commitsOfAPeriod int
	commitsOfAHold   int
}

func limits() map[string]limit {
	table := limit{idleConnections: 3, commitsOfAPeriod: Jobs*commitsOfARun + commitsOfElection, commitsOfAHold: writesOfAHold}
	const commandsOfAWrite = 20 // A script has about a dozen, and a waiter also reads.
	return map[string]limit{
		"table": table,
		"mysql": table,
		// Advisory locks write only tokens, values and notifications, so never more than a table.
		"postgres": {idleConnections: 3, commitsOfAPeriod: table.commitsOfAPeriod, commitsOfAHold: 1},
		// A provider keeps its pool of 8 connections, and one that subscribes.
		"redis": {
			idleConnections:  8 + 1,
			commitsOfAPeriod: table.commitsOfAPeriod * commandsOfAWrite,
			commitsOfAHold:   table.commitsOfAHold * commandsOfAWrite,
		},
	}
}

func TestNightlyCostForTheServer(t *testing.T) {
	locktest.Nightly(t)
	// Surplus connections close within about 4 s, and get five times as long: the median of the second half
	// of a period is low if they have closed 20 s after the runs.
	size := Size{Period: period, Periods: 2, Holds: 50, Rest: 20 * time.Second}
	results, err := Measure(t.Context(), selected(t, "postgres,table,mysql,redis"), size)
	requireMeasured(t, err)
	for _, r := range results {
		limit := limits()[r.Name]
		t.Run(r.Name+"/idle service", func(t *testing.T) {
			t.Logf("%+v", r.Service)
			least := cheapest(r.Service.Periods)
			assert.LessOrEqual(t, r.Service.Between, Replicas*limit.idleConnections, "connections between the runs")
			assert.LessOrEqual(t, int(least.Logins), loginsOfAPeriod, "logins in a period")
			assert.Zero(t, least.LogLines, "lines of log in a period")
			assert.LessOrEqual(t, int(least.Commits), limit.commitsOfAPeriod, "commits in a period")
			assert.LessOrEqual(t, int(r.Service.Total.Statements), statementTexts, "new entries of pg_stat_statements")
		})
		t.Run(r.Name+"/orders", func(t *testing.T) {
			t.Logf("%+v", r.Orders)
			// The log has no bound here, because an ordinary wait is logged if a slow machine makes it last a second.
			holds := r.Orders.Holds
			total := r.Orders.Total
			assert.LessOrEqual(t, r.Orders.After, Replicas*limit.idleConnections, "connections after the burst")
			assert.LessOrEqual(t, int(total.Logins), holds/HoldsPerOrder, "logins: at most one for each order")
			assert.LessOrEqual(t, int(total.Commits), holds*limit.commitsOfAHold, "commits")
			assert.LessOrEqual(t, int(total.Bytes), holds*writesOfAHold*1000, "bytes: a write has less than 1 kB")
			assert.LessOrEqual(t, int(total.Statements), statementTexts, "new entries of pg_stat_statements")
		})
	}
}

// cheapest returns the least counts that any period had. What distlock does by design, it does in each period.
// A machine that stalls only adds to that, as when it makes a quick statement slow enough for the log.
func cheapest(periods []Counts) Counts {
	least := Counts{Logins: math.MaxInt64, LogLines: math.MaxInt64, Commits: math.MaxInt64}
	for _, p := range periods {
		least.Logins = min(least.Logins, p.Logins)
		least.LogLines = min(least.LogLines, p.LogLines)
		least.Commits = min(least.Commits, p.Commits)
	}
	return least
}
