package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

// DefaultTokenSequence is the default of Options.TokenSequence. It includes the schema, because two
// processes with different search paths must not use two sequences.
const DefaultTokenSequence = "public.distlock_token"

// timelineShift is the position of the timeline in a token, which is timeline<<48 + n. That is a sum,
// and nothing takes it apart, so n may be any size: it is above 2^50 from the start. Promoting a standby
// begins a new timeline, which makes up for 2^40 allocations that the standby has missed, however far
// the sequence is ahead of the clock. At 100,000 allocations a second, n stays below 2^63 for 10,000 years.
//
// n is the next value of one sequence for all names or, while there is no sequence, the server's
// time in microseconds. A session has one source for its whole life. Each statement checks, after
// it has taken its locks, that this is still the source of the database. If it is not, the grants
// are undone and a new session takes over; see decoder.checkBase. So n grows from one holder to the
// next:
//
//   - From a sequence to the same one, for any role and any release of this library: nextval grows.
//   - From the clock to a sequence: clockTokenSQL reads the time before it finds no sequence, so n
//     is older than the commit that creates one. A session advances the sequence beyond that commit
//     before it uses it; see advanceSQL.
//   - From a sequence to the clock, or to a new sequence: only if the time has passed n at the DROP.
//     Each allocation is worth 256 µs, so a sequence that has more than 3900 of them a second runs
//     ahead. Nothing remembers n once such a sequence is dropped; Facts.Lead shows that state.
const timelineShift = 48

// maxCreationTime is how long a transaction may stay open after it has created the sequence, if
// only roles that may not set the sequence use it afterwards.
const maxCreationTime = 10 * time.Minute

// TokenSQL returns the statements that create the token sequence of that name (empty: the default),
// and let every role use it.
func TokenSQL(sequence string) string {
	q := quoteSequence(cmp.Or(sequence, DefaultTokenSequence))
	create := fmt.Sprintf("create sequence if not exists %s as bigint minvalue %d increment by %d cache 1 no cycle start with ", q, tokensPerStep, tokensPerStep)
	return fmt.Sprintf("do %s;\ngrant usage, select on sequence %s to public;",
		quoteLiteral("begin execute "+quoteLiteral(create)+" || "+timeSQL+"; end"), q)
}

// OwnerRemedy returns the advice to run statements about objects in the schema of the sequence. A right to an
// object is useless without one to its schema. The statements do not grant that, because it affects other objects too.
func OwnerRemedy(sequence, statements string) string {
	schema, _, _ := strings.Cut(sequence, ".")
	return fmt.Sprintf("see that the schema %q exists and that this role has USAGE of it, and let the owner of the schema run:\n%s", schema, statements)
}

// GrantUpdateSQL returns the statement that lets a role, which is quoted, set the sequence.
func GrantUpdateSQL(sequence, role string) string {
	return fmt.Sprintf("grant update on sequence %s to %s;", quoteSequence(sequence), role)
}

// quoteSequence quotes schema.name.
func quoteSequence(s string) string {
	schema, name, _ := strings.Cut(s, ".")
	return `"` + schema + `"."` + name + `"`
}

// prepareTokens finds the source of this session's tokens. That takes several statements, between
// which somebody may change the sequence, so it retries after an error. An error never decides the
// source.
func prepareTokens(ctx context.Context, c *Conn) (err error) {
	for range 3 {
		if err = chooseSource(ctx, c); err == nil || !permanent(err) {
			break
		}
	}
	return err
}

// chooseSource is one attempt of prepareTokens.
func chooseSource(ctx context.Context, c *Conn) error {
	o, f := c.config, &c.Facts
	start, why := checkSequence(ctx, c)
	if errors.Is(why, errNoSequence) && !o.NoCreate {
		start, why = createSequence(ctx, c)
	}
	switch {
	case why == nil:
		return advance(ctx, c, start)
	case errors.Is(why, errBadSequence):
		return errclass.Invalid("%v", why)
	case !errors.Is(why, errNoSequence) && !errors.Is(why, errDenied), o.RequireToken && RetryLater(why):
		return why
	case o.RequireToken:
		return errclass.New(core.Misconfigured, fmt.Errorf("%w from %s (%w)", ErrNoToken, o.TokenSequence, why), "%s", OwnerRemedy(o.TokenSequence, TokenSQL(o.TokenSequence)))
	case errors.Is(why, errNoSequence):
		f.Sequence, f.Clock = quoteSequence(o.TokenSequence), true
	}
	return nil // If there is a sequence that this role may not use, there are no tokens.
}

// advance makes the sequence, which was created with that start value, the source of the session.
func advance(ctx context.Context, c *Conn, start int64) error {
	var reach int64
	if start > 1<<50 { // The sequence starts at the time of its creation.
		reach = start + maxCreationTime.Microseconds()
	}
	row, err := c.row(ctx, c.fillTokenSQL(advanceSQL, "{sets}", strconv.FormatBool(c.Remedy == ""), "{reach}", strconv.FormatInt(reach, 10),
		"{key}", Int64Key(Hash("distlock", "", c.sequenceName, "token")).arguments()), 2)
	if err != nil {
		return err
	}
	if c.tokenBase, err = strconv.ParseInt(string(row[0]), 10, 64); err != nil {
		return err
	}
	lead, err := strconv.ParseInt(string(row[1]), 10, 64)
	c.Sequence, c.Lead = quoteSequence(c.sequenceName), float64(lead)/1e6
	switch {
	case err != nil:
		return err
	case lead > maxLead.Microseconds():
		return skipLostValues(ctx, c, 8)
	case c.Remedy != "" && lead < -skipRound: // Such a database has little load, and each connection pays for the rounds.
		return skipLostValues(ctx, c, 1)
	}
	return nil
}

const (
	// maxLead is how far the sequence may be ahead of the clock and still count as level with it.
	maxLead = 10 * time.Millisecond

	// A round of skipLostValues is one request, and makes up for 16 waiting connections.
	skipSteps = 17 // 16 connections lose 16 times 33 values
	skipRound = skipSteps * 32 * tokensPerStep
)

// skipLostValues skips the values that a crash may have rolled back, if the sequence cannot be set to a
// time beyond them.
//
// PostgreSQL logs a sequence once for 33 values. Only the transaction that does so waits for the disk,
// and others get the rest at once. So a crash loses 33 values for each connection that was waiting. That
// holds for the skipping connections too, because they commit after each 32 values; a greater step would
// lose more than the next connection makes up for. Values that others take meanwhile count as skipped.
//
// A crash ends all sessions. So if one is established, it has done this since the last crash.
func skipLostValues(ctx context.Context, c *Conn, rounds int64) error {
	if row, err := c.row(ctx, establishedSQL, 1); err == nil && string(row[0]) == "t" { // A role may be denied that view.
		return nil
	}
	steps := c.fillTokenSQL(strings.Repeat(skipStepSQL, skipSteps) + "select currval({oid})")
	for goal := c.tokenBase + rounds*skipRound; c.tokenBase < goal; {
		row, err := c.row(ctx, steps, 1)
		if err != nil {
			_, _ = c.exec(ctx, "rollback") // prepareTokens may go on with this connection.
			return err
		}
		next, err := strconv.ParseInt(string(row[0]), 10, 64)
		if err != nil || next <= c.tokenBase {
			return cmp.Or(err, errTokenSource)
		}
		c.tokenBase = next
	}
	return nil
}

var (
	errNoSequence  = errors.New("the sequence does not exist")
	errDenied      = errors.New("this role has no right to use it (SQLSTATE " + CodeNoPrivilege + ")")
	errBadSequence = errors.New("the sequence cannot give fencing tokens")
)

// readSequence returns the rows of sequenceSQL. Its first call uses the row that the setup has found. The sequence may
// have changed since, as it may after any read; see prepareTokens.
func (c *Conn) readSequence(ctx context.Context) ([][][]byte, error) {
	if row := c.sequenceRow; row != nil {
		c.sequenceRow = nil
		return [][][]byte{row}, nil
	}
	return c.rows(ctx, c.fillTokenSQL(sequenceSQL), sequenceColumns)
}

// checkSequence checks that the role can use the sequence, and returns its start value. It records
// the OID of the sequence, and whether the role can set it.
func checkSequence(ctx context.Context, c *Conn) (start int64, err error) {
	sequence := c.config.TokenSequence
	all, err := c.readSequence(ctx)
	if SQLState(err) == CodeNoPrivilege {
		if denied, _ := c.row(ctx, c.fillTokenSQL("select "+deniedSQL), 1); len(denied) == 1 && string(denied[0]) == "t" {
			return 0, errDenied
		}
	}
	if err != nil {
		return 0, err
	}
	if len(all) == 0 {
		return 0, errNoSequence
	}
	row := all[0]
	is := func(column int) bool { return string(row[column]) == "t" }
	increment, cached := string(row[0]), string(row[1])
	switch {
	case row[0] == nil:
		return 0, fmt.Errorf("%w: %s is not a sequence", errBadSequence, sequence)
	case increment != fmt.Sprint(tokensPerStep) || cached != "1" || is(2):
		return 0, fmt.Errorf("%w: %s has increment %s, cache %s, cycle %s; it must have increment %d, cache 1 and no cycle",
			errBadSequence, sequence, increment, cached, row[2], tokensPerStep)
	case row[3] == nil: // It was dropped during the statement.
		return 0, errNoSequence
	case !is(3):
		return 0, errDenied
	}
	if is(6) { // A backup must be able to read it.
		_, _ = c.exec(ctx, "grant select on sequence "+quoteSequence(sequence)+" to public")
	}
	switch role, largeEnough := string(row[4]), is(5); {
	case role != "":
		c.Remedy = GrantUpdateSQL(sequence, role)
	case !largeEnough:
		c.Remedy = fmt.Sprintf("alter sequence %s no maxvalue;", quoteSequence(sequence))
	default:
		c.Remedy = ""
	}
	if c.sequenceOID, err = strconv.ParseUint(string(row[7]), 10, 32); err != nil {
		return 0, err
	}
	return strconv.ParseInt(string(row[8]), 10, 64)
}

// createSequence creates the sequence, and gives it to the owner of the schema or of the database,
// because a role that owned it could not be dropped. So a role that is a member of neither creates
// it only if tokens are required. Another session may create it at the same time, which the server
// reports by various errors, so createSequence checks again whether it exists.
func createSequence(ctx context.Context, c *Conn) (start int64, err error) {
	o := c.config
	owner, err := ownerOfSchema(ctx, c)
	if err != nil {
		return 0, err
	}
	sql := TokenSQL(o.TokenSequence)
	switch {
	case owner != "":
		sql += fmt.Sprintf("\nalter sequence %s owner to %s;", quoteSequence(o.TokenSequence), owner)
	case !o.RequireToken:
		return 0, fmt.Errorf("%w, and this role could not be dropped if it created it", errNoSequence)
	}
	_, err = c.exec(ctx, sql)
	start, again := checkSequence(ctx, c)
	if err != nil && errors.Is(again, errNoSequence) {
		return 0, fmt.Errorf("%w: %w", errNoSequence, err)
	}
	return start, again
}

// ownerOfSchema returns the quoted role to which this role can give what it creates in the schema
// of the sequence: the owner of the schema, or else of the database. It returns "" if this role is
// a member of neither.
func ownerOfSchema(ctx context.Context, c *Conn) (string, error) {
	schema, _, _ := strings.Cut(c.config.TokenSequence, ".")
	all, err := c.rows(ctx, fmt.Sprintf(ownerSQL, quoteLiteral(schema)), 1)
	if err != nil || len(all) == 0 {
		return "", err
	}
	return string(all[0][0]), nil
}
