package session

import (
	"strconv"
	"strings"
)

// The SQL of fencing tokens. token.go has the rule that it follows, and the proof.

// fillTokenSQL fills in the placeholders for the sequence: {name} and {schema} as strings, and
// {oid}. with has further pairs of a placeholder and its text.
func (f Facts) fillTokenSQL(text string, with ...string) string {
	schema, _, _ := strings.Cut(f.sequenceName, ".")
	return strings.NewReplacer(append(with,
		"{name}", quoteLiteral(quoteSequence(f.sequenceName)),
		"{schema}", quoteLiteral(`"`+schema+`"`),
		"{oid}", strconv.FormatUint(f.sequenceOID, 10)+"::regclass")...).Replace(text)
}

// nextTokenSQL returns the expression that generates {many} consecutive tokens. Its value is the
// first of them, 0 if there are no tokens, or sourceChanged.
func (f Facts) nextTokenSQL() string {
	switch {
	case f.Clock && f.maySleep:
		return strings.Replace(clockTokenSQL, "{sleep}", "pg_sleep(0.0003)", 1)
	case f.Clock: // The server refuses a statement that names a revoked function, even in a branch that is not taken.
		return strings.Replace(clockTokenSQL, "{sleep}", spinSQL, 1)
	case f.Sequence != "":
		return sequenceTokenSQL
	}
	return noTokenSQL
}

// spinSQL waits for 0.3 ms without pg_sleep, by reading the clock. The limit of the readings ends the
// wait if the clock is set back.
const spinSQL = `(select count(*) from (select from (select t, generate_series(1, 1000000)
		from (select 0.0003 + date_part('epoch', clock_timestamp()) as t offset 0) deadline offset 0) readings
	where (date_part('epoch', clock_timestamp()) < t) is not true limit 1) spin)`

// sourceChanged is what a statement returns in place of a token if the sequence was created, replaced or
// granted since the session began.
const sourceChanged = -1

// timeSQL is the time of the server in microseconds, about 2^51.
const timeSQL = "(extract(epoch from clock_timestamp()) * 1000000)::int8"

// sequenceTokenSQL allocates a block of tokensPerStep tokens, and fails if the sequence was dropped.
// nextval locks the sequence until the commit, so from then on the name cannot refer to another
// sequence. The server evaluates the arguments from left to right.
const sequenceTokenSQL = `least(nextval({oid}), case when to_regclass({name}) = {oid} then 9223372036854775807 else -1 end)`

// clockTokenSQL reads the time, waits until the clock has passed all tokens of the statement, and
// only then checks that there is no sequence.
//
// to_regclass reads a cache that the server refreshes only when it locks a relation, and so not
// during a wait for an advisory lock. pg_relation_size is called for its lock.
const clockTokenSQL = `(select case
		when {many} > 1 and {sleep} is null or pg_relation_size('pg_catalog.pg_am') is null then null
		when to_regclass({name}) is null then v else -1 end
	from (select ` + timeSQL + ` as v offset 0) c)`

// noTokenSQL checks that the role still may not use the sequence, which deniedSQL returns.
// Without a right to the schema, to_regclass would be an error.
const (
	noTokenSQL = `(case when ` + deniedSQL + ` then 0 else -1 end)::int8`
	deniedSQL  = `case when not has_schema_privilege(to_regnamespace({schema})::oid, 'USAGE') then true
	else not has_sequence_privilege(to_regclass({name})::oid, 'USAGE') end`
)

// sequenceSQL returns no row if nothing has the name of the sequence. Otherwise it returns the
// increment, cache and cycle; whether this role may use the sequence; the role, if it may not set
// it; whether its maximum is large enough for the time; whether this role can and should let all
// roles read it; its OID; and its start value.
const sequenceSQL = sequenceByOIDSQL + `to_regclass({name})`

// visibleSequenceSQL is sequenceSQL, but returns no row instead of an error if the role has no right to the schema.
const visibleSequenceSQL = sequenceByOIDSQL +
	`(select case when has_schema_privilege(to_regnamespace({schema})::oid, 'USAGE') then to_regclass({name}) end)`

// The columns of sequenceSQL.
const (
	sequenceIncrement = iota
	sequenceCache
	sequenceCycles
	sequenceMayUse
	sequenceRoleWithoutUpdate
	sequenceIsLargeEnough
	sequenceNeedsSelectGrant
	sequenceObjectID
	sequenceStart
	sequenceColumns
)

const sequenceByOIDSQL = `select s.seqincrement, s.seqcache, s.seqcycle, has_sequence_privilege(s.seqrelid, 'USAGE'),
	case when not has_sequence_privilege(s.seqrelid, 'UPDATE') then quote_ident(current_user) end, s.seqmax > 1::int8 << 62,
	has_sequence_privilege('public', s.seqrelid, 'USAGE') and not has_sequence_privilege('public', s.seqrelid, 'SELECT')
		and pg_has_role(c.relowner, 'USAGE'), c.oid, s.seqstart
from pg_catalog.pg_class c left join pg_catalog.pg_sequence s on s.seqrelid = c.oid where c.oid = `

// advanceSQL advances the sequence to the server's time, and returns its last value and how far
// that is ahead of the time. The first nextval waits for a transaction that creates the sequence,
// so the time is later than that commit.
//
// A role that may not set the sequence ({sets}) advances it by nextval, with 3900 calls for each
// second. That is too slow for a sequence that is days behind, so it goes at most to {reach}.
//
// For a sequence that stays behind, or is ahead, see skipLostValues.
//
// setval does not check that it goes forward. So it is used only for a gap of 976 values, which
// sessions that take locks do not cross between two calls. The lock {key} keeps out other sessions that
// advance the sequence, including those of earlier releases. Sessions that only call nextval share
// the lock, and do not wait for each other's commit.
//
// It is plain SQL, so that a role without the right to use PL/pgSQL can connect.
const advanceSQL = `select set_config('distlock.goal', case
		when {sets} or n + 512 * 256 > t then t
		else least(t, {reach}) end::text, true)
	from (select n, ` + timeSQL + ` as t from (select nextval({oid}) as n offset 0) x offset 0) y;
select case when not {sets} or currval({oid}) >= ` + advanceTargetSQL + ` - 250000 then null
	when pg_advisory_xact_lock({key}) is null then null
	when nextval({oid}) < ` + advanceTargetSQL + ` - 250000 then setval({oid}, ` + advanceTargetSQL + `) end;
select pg_advisory_xact_lock_shared({key});
select 1 from (select generate_series(currval({oid}) + 1, ` + advanceTargetSQL + `, 256) offset 0) x
	where nextval({oid}) >= ` + advanceTargetSQL + ` limit 1;
select currval({oid}), currval({oid}) - ` + timeSQL

// advanceTargetSQL is the value to which advanceSQL advances the sequence.
const advanceTargetSQL = "current_setting('distlock.goal')::int8"

// skipStepSQL takes 32 values in a transaction of its own, which waits for the local disk.
// It need not wait for a standby, because its timeline makes up for what it misses.
const skipStepSQL = `begin; set local synchronous_commit = local;
select count(nextval({oid})) from generate_series(1, 32); commit;`

// establishedSQL returns whether a session of this library and this role has been connected for a minute.
// The server hides the state of other roles' sessions.
const establishedSQL = `select exists (select from pg_catalog.pg_stat_activity where datname = current_database() and usename = session_user
	and application_name like '` + applicationPrefix + `%' and state = 'idle' and backend_start < now() - interval '1 minute')`

// loginRoleSQL undoes a SET ROLE if the login role may use one of two relations, and the current role
// may not. It compares names, because to_regclass fails without a right to the schema.
const loginRoleSQL = `select set_config('role', 'none', false)
from pg_catalog.pg_class c join pg_catalog.pg_namespace n on n.oid = c.relnamespace
where current_user <> session_user and '"' || n.nspname || '"."' || c.relname || '"' in (%s, %s)
	and (select array_agg(r) from unnest(array[current_user, session_user]) r where has_schema_privilege(r, n.oid, 'USAGE')
		and case c.relkind when 'S' then has_sequence_privilege(r, c.oid, 'USAGE') else has_table_privilege(r, c.oid, 'UPDATE') end) = array[session_user]`
