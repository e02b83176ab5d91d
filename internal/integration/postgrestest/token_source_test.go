//go:build unix

package postgrestest

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/postgres"
)

// A tokenCheck takes one lock with one provider after the other, and checks that its tokens grow.
type tokenCheck struct {
	t    *testing.T
	last uint64
}

func (c *tokenCheck) grows(when string, providers ...*postgres.Provider) {
	c.t.Helper()
	for i, p := range providers {
		token := holdOnce(c.t, p)
		require.Greater(c.t, token, c.last, "%s, provider %d", when, i)
		c.last = token
	}
}

// dropSequence drops the sequence once the clock has passed it, as postgres/doc.go says.
const dropSequence = "alter sequence " + tokenSequence + " no cycle;" +
	"select pg_sleep_until(to_timestamp((last_value + 256) / 1e6)) from " + tokenSequence + "; drop sequence " + tokenSequence + ";"

// Tokens grow whoever creates, grants, revokes or drops the sequence, for roles that may set it
// and for those that may not, and for open connections as for new ones.
func TestTokensGrowOverChangesOfTheSequence(t *testing.T) {
	t.Parallel()
	db, c := database(t)
	_, drawsURL := role(t, db, c, "")
	noCreate := &postgres.Options{NoCreate: true}
	sets, draws, alsoDraws := open(t, db, noCreate), open(t, drawsURL, noCreate), open(t, drawsURL, noCreate)
	g := &tokenCheck{t: t}
	for _, order := range [][]*postgres.Provider{{sets, draws, alsoDraws}, {draws, alsoDraws, sets}} {
		exec(t, c, "begin;"+postgres.TokenSQL("")+"select pg_sleep(0.4)")
		g.grows("during a migration", sets, draws, alsoDraws)
		exec(t, c, "commit")
		g.grows("after the migration", order...)

		exec(t, c, "revoke all on sequence "+tokenSequence+" from public")
		require.Zero(t, holdOnce(t, draws), "the token of a role that may not use the sequence")
		g.grows("after the revoke", sets)
		exec(t, c, "grant usage on sequence "+tokenSequence+" to public")
		g.grows("after the grant", order...)

		exec(t, c, "revoke usage on schema public from public")
		require.Zero(t, holdOnce(t, draws), "the token of a role that may not use the schema")
		exec(t, c, "grant usage on schema public to public")
		g.grows("after the grant of the schema", order...)

		g.grows("on a new connection", open(t, db, nil))
		exec(t, c, dropSequence+postgres.TokenSQL(""))
		g.grows("after the sequence was replaced", order...)

		g.grows("on a new connection", open(t, drawsURL, nil))
		exec(t, c, dropSequence)
		g.grows("after the drop", order...)
	}
}

// No statement waits for the clock, whether the sequence is a moment or decades ahead of it.
func TestTokensNeverWaitForTheClock(t *testing.T) {
	t.Parallel()
	db, c := database(t)
	p := open(t, db, nil)
	g := &tokenCheck{t: t}
	g.grows("at first", p)
	exec(t, c, `create or replace function pg_catalog.clock_timestamp() returns timestamptz language plpgsql as
		'begin raise ''the statement has read the clock''; end'`)
	for _, lead := range []time.Duration{9 * time.Millisecond, time.Hour, 30 * 365 * 24 * time.Hour} {
		exec(t, c, "select setval($1, nextval($1) + $2)", tokenSequence, lead.Microseconds())
		g.grows(fmt.Sprint(lead, " ahead"), p, p)
	}
}

// Earlier releases take up to 256 tokens from each value of nextval.
func TestTokensAreInOrderWithEarlierReleases(t *testing.T) {
	t.Parallel()
	db, c := database(t)
	p := open(t, db, nil)
	timeline := query[uint64](t, c, "select timeline_id from pg_control_checkpoint()") << 48
	g := &tokenCheck{t: t}
	for range 3 {
		g.grows("alone", p, p)
		theirs := timeline + query[uint64](t, c, "select nextval($1)", tokenSequence)
		require.Greater(t, theirs, g.last)
		g.last = theirs + 255
	}
}

// A wait at the server notices a sequence that was created meanwhile.
func TestAWaiterNoticesANewSequence(t *testing.T) {
	t.Parallel()
	db, c := database(t)
	noCreate := &postgres.Options{NoCreate: true, WaitSlice: time.Hour}
	holder, waiter := open(t, db, noCreate), open(t, db, noCreate)
	g := &tokenCheck{t: t}
	for _, creates := range []bool{false, true} { // The first wait prepares the statements.
		h := acquire(t, holder.NewLock("a"))
		got := make(chan core.Handle, 1)
		go func() { got <- acquire(t, waiter.NewLock("a")) }()
		require.Eventually(t, func() bool { return countAdvisoryLocks(t, c, false) == 1 }, hangs, tick, "the acquire waits")
		next := holder
		if creates {
			next = open(t, db, nil)
			exec(t, c, "select pg_sleep(0.5)") // The clock overtakes the sequence.
		}
		release(t, h)
		h = <-got
		g.last = h.Token()
		release(t, h)
		g.grows(fmt.Sprint("created: ", creates), next)
	}
}

// A catalog that is locked while a process connects does not decide where its tokens come from.
func TestALockedCatalogCostsNoToken(t *testing.T) {
	t.Parallel()
	db, c := database(t)
	g := &tokenCheck{t: t}
	g.grows("before", open(t, db, nil))
	exec(t, c, "begin; lock table pg_catalog.pg_sequence in access exclusive mode")
	p := open(t, db, defaultTimeouts)
	exec(t, c, "commit")
	g.grows("after the catalog was locked", p)
}

// Check warns of a sequence that must not be dropped.
func TestCheckWarnsOfASequenceThatIsAhead(t *testing.T) {
	t.Parallel()
	db, c := database(t)
	p := open(t, db, nil)
	r, err := p.Check(t.Context())
	require.NoError(t, err)
	require.NotContains(t, r.Facts, "sequence")
	exec(t, c, "select setval($1, nextval($1) + 3600e6::int8)", tokenSequence)
	r, err = p.Check(t.Context())
	require.NoError(t, err)
	require.Contains(t, r.Facts["sequence"], "ahead")
}

// Only waits, and the creation of the sequence, need PL/pgSQL.
func TestAttemptsNeedNoPLpgSQL(t *testing.T) {
	t.Parallel()
	db, c := database(t)
	_, url := role(t, db, c, "")
	exec(t, c, postgres.TokenSQL("")+"revoke usage on language plpgsql from public")
	require.NotZero(t, holdOnce(t, open(t, url, nil)))
	tx, err := connect(t, url).Begin(t.Context())
	require.NoError(t, err)
	require.NoError(t, postgres.TryAcquireTx(t.Context(), tx, "a"))
	require.NoError(t, postgres.TryAcquireReadTx(t.Context(), tx, "b"))
	require.NoError(t, postgres.TryAcquireWriteTx(t.Context(), tx, "c"))
	require.Equal(t, 3, countAdvisoryLocks(t, c, true))
}
