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
	"github.com/distlock/distlock-go/core/pgschema"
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
	return SequenceObject(cmp.Or(sequence, DefaultTokenSequence)).SQL()
}

// SequenceObject returns the token sequence of that name. It starts at the server's time.
func SequenceObject(sequence string) pgschema.Object {
	schema, name, _ := strings.Cut(sequence, ".")
	quoted := quoteSequence(sequence)
	create := fmt.Sprintf("create sequence %s as bigint minvalue %d increment by %d cache 1 no cycle start with ", quoted, tokensPerStep, tokensPerStep)
	return pgschema.Object{
		Schema:   schema,
		Name:     name,
		Sequence: true,
		Create:   "execute " + quoteLiteral(create) + " || " + timeSQL,
		Grant:    "grant usage, select on sequence " + quoted + " to public",
	}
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
		err = chooseSource(ctx, c)
		if err == nil || !permanent(err) {
			break
		}
	}
	return err
}

// chooseSource makes one attempt to find the source of the session's fencing tokens. That is the sequence, which it
// creates if it is missing and that is allowed.
func chooseSource(ctx context.Context, c *Conn) error {
	start, err := checkSequence(ctx, c)
	if errors.Is(err, errNoSequence) && !c.config.NoCreate {
		start, err = createSequence(ctx, c)
	}
	switch {
	case err == nil:
		return advance(ctx, c, start)
	case errors.Is(err, errBadSequence):
		return errclass.Invalid("%v", err)
	case errors.Is(err, errNoSequence), errors.Is(err, errDenied):
		return doWithoutSequence(c, err)
	}
	return err
}

// doWithoutSequence handles a token sequence that is missing, or that the role may not use; why says which. With
// RequireToken that is an error. Otherwise the server's clock stands in for a missing sequence, and with a
// forbidden one the session has no tokens.
func doWithoutSequence(c *Conn, why error) error {
	sequence := c.config.TokenSequence
	if c.config.RequireToken {
		if RetryLater(why) { // A later attempt to create the sequence may succeed.
			return why
		}
		remedy := OwnerRemedy(sequence, TokenSQL(sequence))
		return errclass.New(core.Misconfigured, fmt.Errorf("%w from %s (%w)", ErrNoToken, sequence, why), "%s", remedy)
	}
	if errors.Is(why, errNoSequence) {
		c.Sequence = quoteSequence(sequence) // An empty name would mean that the session has no tokens.
		c.Clock = true
	}
	return nil
}

// advance moves the sequence forward to the server's time in microseconds, as far as the role can, and makes it the
// source of the session's tokens. start is the value with which the sequence was created.
//
// A crash of the server may have rolled back values that were already given out. A sequence that is level with the
// clock is beyond them. One that is ahead of the clock, or stays behind it, must skip them.
func advance(ctx context.Context, c *Conn, start int64) error {
	maySet := c.Remedy == "" // checkSequence leaves Remedy empty if the role can call setval.
	const columns = 2        // the value of the sequence, and its lead over the clock
	row, err := c.row(ctx, fillAdvanceSQL(c, start, maySet), columns)
	if err != nil {
		return err
	}
	c.tokenBase, err = strconv.ParseInt(string(row[0]), 10, 64)
	if err != nil {
		return err
	}
	leadMicros, err := strconv.ParseInt(string(row[1]), 10, 64)
	if err != nil {
		return err
	}
	c.Sequence = quoteSequence(c.sequenceName)
	c.Lead = float64(leadMicros) / 1e6 // in seconds

	isAhead := leadMicros > maxLead.Microseconds()
	// Without setval the sequence may not have reached the clock. Its values count microseconds, so the gap can
	// be compared with skipRound, the distance that one round of skipLostValues covers.
	staysBehind := !maySet && leadMicros < -skipRound
	switch {
	case isAhead:
		return skipLostValues(ctx, c, roundsIfAhead)
	case staysBehind:
		return skipLostValues(ctx, c, roundsIfBehind)
	}
	return nil
}

// fillAdvanceSQL returns advanceSQL for a sequence that was created with that start value.
func fillAdvanceSQL(c *Conn, start int64, maySet bool) string {
	var reach int64 // how far a role goes that may not set the sequence
	startsAtCreationTime := start > 1<<50
	if startsAtCreationTime {
		reach = start + maxCreationTime.Microseconds()
	}
	return c.fillTokenSQL(advanceSQL,
		"{sets}", strconv.FormatBool(maySet),
		"{reach}", strconv.FormatInt(reach, 10),
		"{key}", Int64Key(Hash("distlock", "", c.sequenceName, "token")).arguments())
}

const (
	// maxLead is how far the sequence may be ahead of the clock and still count as level with it.
	maxLead = 10 * time.Millisecond

	// A round of skipLostValues is one request, and makes up for 16 waiting connections.
	skipSteps = 17 // 16 connections lose 16 times 33 values
	skipRound = skipSteps * 32 * tokensPerStep

	roundsIfAhead  = 8
	roundsIfBehind = 1 // Such a database has little load, and each connection pays for the rounds.
)

// skipLostValues draws and discards values of the token sequence, so that no token from before a server crash
// is issued again. It is for a sequence that cannot simply be set to the current time. Each of the rounds is
// one request, and moves the sequence forward by skipRound. Values that other sessions draw meanwhile count
// too.
//
// A crash can set a sequence back because PostgreSQL writes one WAL record for every 33 values. Only the
// transaction that writes the record waits for the disk; others get the remaining values at once. So a crash
// loses up to 33 values for each connection that was waiting for the disk. To stay within that bound itself,
// skipLostValues commits after every 32 values. With larger steps, a crash during the skipping could lose more
// than the next connection skips.
func skipLostValues(ctx context.Context, c *Conn, rounds int64) error {
	if hasEstablishedSession(ctx, c) {
		// A crash ends all sessions. So the established one began after the last crash, and did the skipping.
		return nil
	}
	roundSQL := c.fillTokenSQL(strings.Repeat(skipStepSQL, skipSteps) + "select currval({oid})")
	goal := c.tokenBase + rounds*skipRound
	for c.tokenBase < goal {
		row, err := c.row(ctx, roundSQL, 1)
		if err != nil {
			_, _ = c.exec(ctx, "rollback") // prepareTokens may go on with this connection.
			return err
		}
		next, err := strconv.ParseInt(string(row[0]), 10, 64)
		if err != nil {
			return err
		}
		if next <= c.tokenBase { // Somebody has set the sequence back.
			return errTokenSource
		}
		c.tokenBase = next
	}
	return nil
}

// hasEstablishedSession reports whether a session of this library is known to have been connected for a minute.
func hasEstablishedSession(ctx context.Context, c *Conn) bool {
	row, err := c.row(ctx, establishedSQL, 1)
	return err == nil && isTrue(row[0]) // A role may be denied pg_stat_activity.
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

// checkSequence checks that the role can use the token sequence, and returns its start value. It sets
// c.sequenceOID, and c.Remedy if the role cannot call setval on the sequence.
func checkSequence(ctx context.Context, c *Conn) (start int64, err error) {
	sequence := c.config.TokenSequence
	rows, err := c.readSequence(ctx)
	if SQLState(err) == CodeNoPrivilege && isSequenceDenied(ctx, c) {
		return 0, errDenied
	}
	if err != nil {
		return 0, err
	}
	if len(rows) == 0 {
		return 0, errNoSequence
	}
	row := rows[0]
	if err := checkSequenceRow(sequence, row); err != nil {
		return 0, err
	}
	// This role may own a sequence on which PUBLIC has USAGE but not SELECT. Backups need SELECT, so grant it.
	// Locks work without it, so an error is ignored.
	if isTrue(row[sequenceNeedsSelectGrant]) {
		_, _ = c.exec(ctx, "grant select on sequence "+quoteSequence(sequence)+" to public")
	}
	c.Remedy = setvalRemedy(sequence, row)
	c.sequenceOID, err = strconv.ParseUint(string(row[sequenceObjectID]), 10, 32)
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(string(row[sequenceStart]), 10, 64)
}

// isSequenceDenied reports whether the server confirms that the role may not use the sequence or its schema.
func isSequenceDenied(ctx context.Context, c *Conn) bool {
	row, err := c.row(ctx, c.fillTokenSQL("select "+deniedSQL), 1)
	return err == nil && isTrue(row[0])
}

// checkSequenceRow returns an error unless a row of sequenceSQL describes a sequence that can give this role tokens.
func checkSequenceRow(sequence string, row [][]byte) error {
	increment := string(row[sequenceIncrement])
	cache := string(row[sequenceCache])
	switch {
	case row[sequenceIncrement] == nil:
		return fmt.Errorf("%w: %s is not a sequence", errBadSequence, sequence)
	case increment != fmt.Sprint(tokensPerStep) || cache != "1" || isTrue(row[sequenceCycles]):
		return fmt.Errorf("%w: %s has increment %s, cache %s, cycle %s; it must have increment %d, cache 1 and no cycle",
			errBadSequence, sequence, increment, cache, row[sequenceCycles], tokensPerStep)
	case row[sequenceMayUse] == nil: // The sequence was dropped during the statement.
		return errNoSequence
	case !isTrue(row[sequenceMayUse]):
		return errDenied
	}
	return nil
}

// setvalRemedy returns the SQL that would let this role set the sequence to the time, or "" if it already can.
func setvalRemedy(sequence string, row [][]byte) string {
	if role := string(row[sequenceRoleWithoutUpdate]); role != "" {
		return GrantUpdateSQL(sequence, role)
	}
	if !isTrue(row[sequenceIsLargeEnough]) {
		return fmt.Sprintf("alter sequence %s no maxvalue;", quoteSequence(sequence))
	}
	return ""
}

// createSequence creates the token sequence, and returns its start value.
//
// PostgreSQL refuses to drop a role that owns an object. So the sequence is handed to the owner of the schema
// or of the database. If the current role is a member of neither, it would remain the owner, and so creates the
// sequence only with RequireToken.
func createSequence(ctx context.Context, c *Conn) (start int64, err error) {
	sequence := SequenceObject(c.config.TokenSequence)
	heir, err := sequence.Heir(c.Query(ctx))
	if err != nil {
		return 0, err
	}
	if heir == "" && !c.config.RequireToken {
		return 0, fmt.Errorf("%w, and this role could not be dropped if it created it", errNoSequence)
	}
	// Another session may create the sequence at the same time, which the server reports by various errors. So
	// createErr matters only if the sequence is still missing afterwards.
	_, createErr := c.exec(ctx, sequence.SQL())
	start, err = checkSequence(ctx, c)
	if createErr != nil && errors.Is(err, errNoSequence) {
		return 0, fmt.Errorf("%w: %w", errNoSequence, createErr)
	}
	return start, err
}
