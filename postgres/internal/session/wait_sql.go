package session

import "strings"

// No DO block has a key or a time in its text, because pg_stat_statements keeps an entry for each text of a block. A
// statement before the block passes them as settings of the transaction, and returns no row.
const (
	// beginWaitSQL passes the key $1 to waitSQL, and limits the wait to $2 milliseconds.
	beginWaitSQL = `select where set_config('distlock.key', $1::text, true) is null or set_config('lock_timeout', $2::text, true) is null`

	// setChannelSQL passes the channel $1 to listenSQL or unlistenSQL.
	setChannelSQL = `select where set_config('distlock.channel', $1::text, true) is null`
	listenSQL     = `do $distlock$begin execute 'listen ' || quote_ident(current_setting('distlock.channel')); end$distlock$`
	unlistenSQL   = `do $distlock$begin execute 'unlisten ' || quote_ident(current_setting('distlock.channel')); end$distlock$`

	passedKeySQL  = `current_setting('distlock.key')::int8`
	passedPairSQL = `(` + passedKeySQL + ` >> 32)::int4, ` + passedKeySQL + `::bit(32)::int4`
)

// passedKey returns the arguments of a lock function for k, whose value is passed as a setting.
func passedKey(k Key) string {
	if k.Pair {
		return passedPairSQL
	}
	return passedKeySQL
}

// waitSQL waits for a lock for at most a slice. waitedSQL then returns the result and generates the
// token, in the same transaction. PL/pgSQL catches the end of the slice and a cancel request, so
// that neither is an error in the server's log. A request that arrives after the wait has ended,
// such as a repeated one on a busy server, still fails the statement; see reader.undoBatch.
//
// Whatever the server does after the grant delays the hand-over. So the block records beforehand
// that the lock is taken, and the exception rolls that back.
//
// A lock can be granted at the very moment at which the wait ends, and survives the exception.
// {undo} unlocks it.
const waitSQL = `do $distlock$begin
	{wait}
exception when lock_not_available or query_canceled then
	{undo}
end$distlock$`

// The forms of {wait}. The server plans each statement of the block every time, which costs more
// than the rest of a hand-over. So a plain lock, which was just found to be held, has only one; the
// server evaluates a select list from left to right. A turnstile or a gate may be free, and
// then the wait must not be reported before the session holds it.
//
// The notice says that the wait begins, however long the server took to get there. INFO is the one
// level that reaches every client:
// https://www.postgresql.org/docs/current/runtime-config-client.html#GUC-CLIENT-MIN-MESSAGES
const (
	waitAtOnceSQL = markTakenSQL + `, pg_advisory_lock({key});`
	tryFirstSQL   = markTakenSQL + `;
	if not pg_try_advisory_lock{shared}({key}) then
		` + noticeSQL + `
		perform pg_advisory_lock{shared}({key});
	end if;`

	markTakenSQL = `perform set_config('distlock.waited', 'taken', true)`
	noticeSQL    = `raise info '` + queuedNotice + `';`
)

// queuedNotice is the message of the server when a wait begins.
const queuedNotice = "distlock waits"

// heldSQL is true if this session, or its transaction, holds a key.
const heldSQL = `exists (select from pg_catalog.pg_locks where pid = pg_backend_pid() and granted and locktype = 'advisory'
		and classid::int8 << 32 | objid::int8 = ` + passedKeySQL + ` and objsubid = {space})`

// undoAllSQL is for a session that holds nothing that it should keep. undoDataSQL is for one that
// holds a turnstile, which it keeps.
const (
	undoAllSQL  = "perform pg_advisory_unlock_all();"
	undoDataSQL = `if ` + heldSQL + ` then
		perform pg_advisory_unlock{shared}({key});
		perform set_config('distlock.waited', 'undone', true);
	end if;`
)

// The first column is ReplyTaken, replyBusy, or ReplySilent if a grant was undone. A session that
// waits behind the turnstile $1 unlocks the turnstile once it has the lock.
const (
	waitedSQL     = `select ` + waitReplySQL + `, case when ` + takenSQL + ` then {token} end, pg_backend_pid()`
	waitedGateSQL = `select ` + waitReplySQL + `, 0::int8, pg_backend_pid(), case when ` + takenSQL + ` then {enter gate} end`
	waitedDataSQL = `select ` + waitReplySQL + `, case when ` + takenSQL + `
	then case when pg_advisory_unlock{shared}($1::int8) is not null then {token} end end, pg_backend_pid(),
	case when ` + takenSQL + ` then {leave gate} end`

	takenSQL     = `current_setting('distlock.waited', true) = 'taken'`
	waitReplySQL = `case current_setting('distlock.waited', true) when 'taken' then 1 when 'undone' then -5 else 0 end`
)

// fillWaitSQL returns waitSQL for that kind of key. It runs for each hand-over, where building a
// strings.Replacer would cost several times as much.
func fillWaitSQL(wait, undo string, k Key, shared bool) string {
	suffix := ""
	if shared {
		suffix = "_shared"
	}
	text := waitSQL
	for _, p := range [][2]string{
		{"{wait}", wait}, {"{undo}", undo}, {"{shared}", suffix}, {"{key}", passedKey(k)}, {"{space}", k.space()},
	} {
		text = strings.ReplaceAll(text, p[0], p[1])
	}
	return text
}

// permitBehindGateSQL takes one permit of a semaphore for the session at the head of the queue. That session
// holds the gate $4, and unlocks it when it has a permit, together with the notify flags $5 if it has
// set them. If it gets no permit and $6 is not -1, it counts the sessions that use a larger limit.
//
// $1 base, $2 limit, $3 first, $4 gate, $5 flags, $6 as $1 of limitsSQL.
const permitBehindGateSQL = `with recursive r(i, permit) as (
	select 0::int8, -1::int8
	union all
	select i + 1, case when pg_try_advisory_lock($1::int8 # (($3::int8 + i) % $2::int8))
		then ($3::int8 + i) % $2::int8 else -1 end
	from r where permit < 0 and i < $2::int8)
select array[x.permit], case when x.permit >= 0
		then case when pg_advisory_unlock($4::int8) is not null
			then case when (select count(pg_advisory_unlock_shared(f)) from unnest($5::int8[]) f) is not null then {token} end end else 0 end,
	pg_backend_pid(),
	case when x.permit < 0 and $6::int8 >= 0 then (select count(*) from pg_catalog.pg_locks
		where locktype = 'advisory' and objsubid = 2 and granted and classid::int8 = $6::int8 and objid::int8 & 65535 > least($2::int8, 65535)
			and database = (select oid from pg_catalog.pg_database where datname = current_database())) end,
	case when x.permit >= 0 then {leave gate} end
from (select max(permit) as permit from r offset 0) x`

// dropSharesSQL unlocks the shared key $1 until the session no longer holds it.
const dropSharesSQL = `with recursive r(had) as (
	select pg_advisory_unlock_shared({key})
	union all
	select pg_advisory_unlock_shared({key}) from r where had)
select x.n, 0::int8, pg_backend_pid() from (select count(*) as n from r) x`

// unlockAllSQL clears a session that holds nothing that it should keep. It follows any failed wait,
// because a wait can be granted and fail at the same time.
const unlockAllSQL = `select pg_advisory_unlock_all()::text is null, 0::int8, pg_backend_pid(), {leave gate}`

// flagIsFreeSQL has a second column that is null if another session has set the notify flag $1. The test locks the flag
// until the end of its transaction, so an error leaves nothing to undo.
const flagIsFreeSQL = `select 1, case when pg_try_advisory_xact_lock($1::int8) then 0::int8 end, pg_backend_pid()`
