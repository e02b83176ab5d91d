package session

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// All SQL of sessions and transactions is here, except that of tokens, which is in token_sql.go.
// Three rules apply to the statements of sessions:
//
//   - A token is generated after the lock was taken, in the same statement. If it were generated
//     before, a later holder could have a smaller token.
//   - Each reply contains pg_backend_pid(), so that a proxy which moves the session to another
//     server process is noticed at the first reply.
//   - An advisory lock survives the error of its statement. After an error the session may hold
//     everything that the statement names.

// An Opcode is one operation within the statement batch.
type Opcode int32

// The opcodes. k is the key of the object, and g that of its turnstile or its notify flag.
const (
	OpLock       Opcode = 1  // lock k exclusively
	OpRead       Opcode = 2  // pass the turnstile g, and lock k shared
	OpWrite      Opcode = 3  // pass the turnstile g, and lock k exclusively
	OpUnlock     Opcode = 4  // unlock k, exclusive, and notify if somebody has set the flag g
	OpUnlockRead Opcode = 5  // the same for a shared k
	OpShare      Opcode = 6  // lock k shared
	opDrop       Opcode = 7  // unlock k, exclusive, if it is held
	opDropShared Opcode = 8  // unlock k, shared, if it is held
	OpSetFlag    Opcode = 9  // lock k shared, and wait if a release is just testing it
	opNotify     Opcode = 10 // k was unlocked before: notify if somebody has set the flag g
	opPair       Opcode = 16 // is added if k is a pair

	MaxBatchOps   = 256
	tokensPerStep = MaxBatchOps // the increment of the token sequence
)

// The replies to an op.
const (
	ReplyTaken     = 1  // the lock was taken
	replyBusy      = 0  // it is held elsewhere
	replyTurnstile = -1 // somebody waits at the turnstile
	ReplyReleased  = -2 // the lock was released
	replyNotHeld   = -3 // there was nothing to release
	replyUnknownOp = -4 // the statement does not know the opcode
	ReplySilent    = -5 // the key was dropped, or the flag was set, and nobody is notified
)

// A statement is SQL that a session prepares when it first uses it.
type statement int

const (
	unprepared statement = iota // the prelude of an op, which has no parameters and is not reused
	stmtBatch
	stmtUndo   // stmtBatch without tokens, for ops that take nothing
	stmtLocks  // stmtBatch for OpLock and OpUnlock alone
	stmtLock   // for one OpLock
	stmtUnlock // for one OpUnlock
	stmtRelock // for one OpUnlock with Op.Relock
	stmtPermits
	stmtLimits
	stmtQueueLength
	stmtWaitLock
	stmtWaitGate
	stmtWaitRead
	stmtWaitWrite
	stmtTakeSlot
	stmtDropShares
	stmtDropSharesPair
	stmtUnlockAll
	stmtReadValue
	stmtWriteValue
	statementCount
)

// statements describes each statement.
var statements = [statementCount]struct {
	name string   // on the server; if it is empty, the statement is parsed for each request
	text string   // or "", for batchSQL
	many string   // how many tokens it may need, if that can be more than one
	with []string // pairs of a placeholder and its text
}{
	stmtBatch:          {name: "distlock_batch", many: "cardinality($1::int4[])"},
	stmtUndo:           {name: "distlock_undo"},
	stmtLocks:          {name: "distlock_locks", text: locksSQL, many: "(cardinality($1::int8[]) + cardinality($2::int8[]))"},
	stmtLock:           {name: "distlock_lock", text: lockSQL},
	stmtUnlock:         {name: "distlock_unlock", text: unlockSQL},
	stmtRelock:         {name: "distlock_relock", text: relockSQL},
	stmtPermits:        {name: "distlock_permits", text: permitsSQL, many: "$6::int4"},
	stmtLimits:         {name: "distlock_limits", text: limitsSQL},
	stmtQueueLength:    {name: "distlock_crowd", text: queueLengthSQL},
	stmtWaitLock:       {name: "distlock_wait_lock", text: waitedSQL},
	stmtWaitGate:       {name: "distlock_wait_gate", text: waitedGateSQL},
	stmtWaitRead:       {name: "distlock_wait_read", text: waitedDataSQL, with: []string{"{shared}", "_shared"}},
	stmtWaitWrite:      {name: "distlock_wait_write", text: waitedDataSQL, with: []string{"{shared}", ""}},
	stmtTakeSlot:       {name: "distlock_wait_queue", text: takeSlotSQL},
	stmtDropShares:     {name: "distlock_sweep", text: dropSharesSQL, with: []string{"{key}", "$1::int8"}},
	stmtDropSharesPair: {name: "distlock_sweep_pair", text: dropSharesSQL, with: []string{"{key}", "($1::int8 >> 32)::int4, $1::int8::bit(32)::int4"}},
	stmtUnlockAll:      {name: "distlock_unlock_all", text: unlockAllSQL},

	// These cannot be prepared while their table is missing. If they had names, the request
	// after a failed one could be in flight already, and use a statement that does not exist.
	stmtReadValue:  {text: readValueSQL},
	stmtWriteValue: {text: writeValueSQL},
}

// sql returns the text of a statement, with the source of tokens that f names.
func (st statement) sql(f *Facts) string {
	p := &statements[st]
	text, token := p.text, "0::int8"
	if text == "" {
		text = batchSQL()
	}
	if st != stmtUndo {
		token = f.fillTokenSQL(f.nextTokenSQL(), "{many}", cmp.Or(p.many, "1"))
	}
	enter, leave := "''", "''"
	if f.Version >= 140000 {
		enter = fmt.Sprintf(idleTimeoutSQL, f.gateTimeout.Milliseconds())
		leave = fmt.Sprintf(idleTimeoutSQL, f.SilenceLimit.Milliseconds())
	}
	return strings.NewReplacer(append([]string{"{token}", token, "{values}", f.valueTable, "{enter gate}", enter, "{leave gate}", leave}, p.with...)...).Replace(text)
}

// idleTimeoutSQL makes the server end a session that is silent while it holds a turnstile or a
// gate: its process was stopped, and would keep everybody out although it holds no lock. Such a
// session has no holds. The timeout is set in the transaction that is granted the gate ({enter
// gate}), and reset in the one that is granted the lock or unlocks everything ({leave gate}), so a
// session with holds has only Facts.SilenceLimit. PostgreSQL 13 lacks the setting.
const idleTimeoutSQL = "set_config('idle_session_timeout', '%d', false)"

// batchSQL runs any number of ops, in order, and generates one token base for all grants: the token
// of the i-th op is the base plus i, and the sequence grows by at least the size of a batch.
//
// The aggregate reads every row before the select list above it is evaluated. So the token is
// generated after every lock of the batch, and the flags are tested after every release. OFFSET 0
// keeps the planner from merging the levels, which would run the ops twice. A function scan returns
// the rows in the order of the arrays, and nothing here can sort them or run in parallel.
//
// A notify flag is set by locking it shared, so a release that can lock the flag exclusively knows
// that nobody listens. $4 is the common flag, which is set whenever any other flag is: without
// listeners the whole batch costs one test. An undo tests no flag, because it must work even if the
// lock table is full.
func batchSQL() string {
	var cases strings.Builder
	for _, k := range []struct {
		plus Opcode
		key  string
	}{{0, "k"}, {opPair, "(k >> 32)::int4, k::bit(32)::int4"}} {
		turnstile := func(suffix string) string {
			return fmt.Sprintf(`case when pg_try_advisory_lock_shared(g)
		then case when pg_try_advisory_lock%s(%s)
			then case when pg_advisory_unlock_shared(g) then 1 end
			else case when pg_advisory_unlock_shared(g) then 0 end end
		else -1 end`, suffix, k.key)
		}
		unlock := fmt.Sprintf("case when pg_advisory_unlock(%s) then -2 else -3 end", k.key)
		unlockShared := fmt.Sprintf("case when pg_advisory_unlock_shared(%s) then -2 else -3 end", k.key)
		for _, c := range []struct {
			op   Opcode
			text string
		}{
			{OpLock, fmt.Sprintf("case when pg_try_advisory_lock(%s) then 1 else 0 end", k.key)},
			{OpUnlock, unlock},
			{OpRead, turnstile("_shared")},
			{OpWrite, turnstile("")},
			{OpUnlockRead, unlockShared},
			{OpShare, fmt.Sprintf("case when pg_try_advisory_lock_shared(%s) then 1 else 0 end", k.key)},
			{opDrop, fmt.Sprintf("case when pg_advisory_unlock(%s) then -5 else -3 end", k.key)},
			{opDropShared, fmt.Sprintf("case when pg_advisory_unlock_shared(%s) then -5 else -3 end", k.key)},
			{OpSetFlag, fmt.Sprintf("case when pg_advisory_lock_shared(%s) is not null then -5 end", k.key)},
			{opNotify, "-2"},
		} {
			fmt.Fprintf(&cases, "\n\twhen %d then %s", c.op+k.plus, c.text)
		}
	}
	return `select a.r, case when a.best = 1 then {token} else 0 end, pg_backend_pid(),
	case when a.told then
		case when pg_try_advisory_lock($4::int8) then case when pg_advisory_unlock($4::int8) then 0 end
		else (select count(case when pg_try_advisory_lock(g) then pg_advisory_unlock(g)::text
				else pg_notify('` + channelPrefix + `' || to_hex(g), '')::text end)
			from unnest($1::int4[], $3::int8[]) as f(o, g) where o % 16 in (4, 5, 10)) end end
from (select array_agg(r) as r, max(r) as best, bool_or(r = -2) as told
	from (select case o` + cases.String() + `
		else -4 end::int4 as r
	from unnest($1::int4[], $2::int8[], $3::int8[]) as t(o, k, g) offset 0) x offset 0) a`
}

// locksSQL is batchSQL for plain locks whose keys are single numbers, as most batches have, at half
// the cost for the server. It unlocks $2, whose flags are $3, and locks $1. It returns only the
// keys that it could not lock and those that it did not hold, which are few: an array with a reply
// for each key costs more than the locks. The layer above makes sure that a batch names no key
// twice.
const locksSQL = `select a.refused, case when cardinality(a.refused) < cardinality($1::int8[]) then {token} else 0 end, pg_backend_pid(), a.missing,
	case when cardinality(a.missing) < cardinality($2::int8[]) then
		case when pg_try_advisory_lock($4::int8) then case when pg_advisory_unlock($4::int8) then 0 end
		else (select count(case when pg_try_advisory_lock(g) then pg_advisory_unlock(g)::text
				else pg_notify('` + channelPrefix + `' || to_hex(g), '')::text end)
			from unnest($3::int8[]) g) end end
from (select
	array(select k from (select unnest($2::int8[]) k offset 0) x where not pg_advisory_unlock(k)) as missing,
	array(select k from (select unnest($1::int8[]) k offset 0) y where not pg_try_advisory_lock(k)) as refused
	offset 0) a`

// lockSQL takes the lock $1; its second column is null if the lock is held elsewhere. unlockSQL
// releases it, with the flag $2 and the common flag $3; its first column is null if the lock is
// not held. A statement for many locks costs twice as much.
//
// relockSQL is unlockSQL and then lockSQL; its second column is replyNotHeld if the lock is not
// held. The unlock itself grants the lock to the first session in the server's queue, so the
// attempt overtakes none of them. A process that polls is in no queue, and would never find the
// lock free, so there is no attempt after a notification.
const (
	lockSQL   = `select 1, case when pg_try_advisory_lock($1::int8) then {token} end, pg_backend_pid()`
	unlockSQL = `select case when pg_advisory_unlock($1::int8) then ` + silentSQL + ` end, 0::int8, pg_backend_pid()`
	relockSQL = `select 1, case when not pg_advisory_unlock($1::int8) then -3 when not ` + silentSQL + ` then null
	when pg_try_advisory_lock($1::int8) then {token} end, pg_backend_pid()`

	// silentSQL returns true if nobody has set the flag. Otherwise it notifies, and returns false. It tests the common
	// flag first, because List cannot tell the test of any other flag from a lock. Each function or cast costs the
	// server time, even in a branch that is not taken.
	silentSQL = `case when pg_try_advisory_lock($3::int8) then pg_advisory_unlock($3::int8)
	when pg_try_advisory_lock($2::int8) then pg_advisory_unlock($2::int8)
	else pg_notify('` + channelPrefix + `' || to_hex($2::int8), '') is null end`
)

// permitsSQL takes up to $6 free slots of a semaphore, unless somebody waits at its gate or at the
// gate of the limit; see TakePermits. Slot i has the key base # i. The statement tries one slot at
// a time, beginning with $3, and stops when it has enough; a plain scan with LIMIT would take slots
// that it does not return. It skips the slots that this session holds ($4), because the server
// would grant them again.
//
// $1 base, $2 limit, $3 first, $4 held slots, $5 gate, $6 number wanted.
const permitsSQL = `with recursive r(i, slot, got) as (
	select 0::int8, -1::int8, 0 where case when pg_try_advisory_lock_shared($5::int8)
		then case when pg_try_advisory_lock_shared($5::int8 # $2::int8) then true else not pg_advisory_unlock_shared($5::int8) end end
	union all
	select i + 1, s, got + (s >= 0)::int
	from (select i, got, case
			when ($3::int8 + i) % $2::int8 = any($4::int8[]) then -1
			when pg_try_advisory_lock($1::int8 # (($3::int8 + i) % $2::int8)) then ($3::int8 + i) % $2::int8
			else -1 end as s
		from r where got < $6::int4 and i < $2::int8 offset 0) y)
select x.slots, case when x.slots is not null then {token} else 0 end, pg_backend_pid(),
	case when x.n > 0 then case when pg_advisory_unlock_shared($5::int8 # $2::int8) then pg_advisory_unlock_shared($5::int8) end end
from (select array_agg(slot) filter (where slot >= 0) as slots, count(*) as n from r offset 0) x`

// waitSQL waits for a lock for at most a slice. waitedSQL then returns the result and generates the
// token, in the same transaction. PL/pgSQL catches the end of the slice and a cancel request, so
// that neither is an error in the server's log. A request that arrives after the wait has ended,
// such as a repeated one on a busy server, still fails the statement; see Session.undoBatch.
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
	waitAtOnceSQL = beginWaitSQL + `, pg_advisory_lock({key});`
	tryFirstSQL   = beginWaitSQL + `;
	if not pg_try_advisory_lock{shared}({key}) then
		` + noticeSQL + `
		perform pg_advisory_lock{shared}({key});
	end if;`

	beginWaitSQL = `perform set_config('lock_timeout', '{slice}', true), set_config('distlock.waited', 'taken', true)`
	noticeSQL    = `raise info '` + queuedNotice + `';`
)

// queuedNotice is the message of the server when a wait begins.
const queuedNotice = "distlock waits"

// heldSQL is true if this session, or its transaction, holds a key.
const heldSQL = `exists (select from pg_catalog.pg_locks where pid = pg_backend_pid() and granted and locktype = 'advisory'
		and classid::int8 << 32 | objid::int8 = {value} and objsubid = {space})`

// undoAllSQL is for a session that holds nothing that it should keep. undoDataSQL is for one that
// holds a turnstile or other locks, which it keeps.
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

// fillWaitSQL returns waitSQL for a key. It runs for each hand-over, where building a
// strings.Replacer would cost several times as much.
func fillWaitSQL(wait, undo string, k Key, shared bool, slice time.Duration) string {
	suffix := ""
	if shared {
		suffix = "_shared"
	}
	text := waitSQL
	for _, p := range [][2]string{
		{"{wait}", wait}, {"{undo}", undo}, {"{slice}", strconv.FormatInt(slice.Milliseconds(), 10)}, {"{shared}", suffix},
		{"{key}", k.arguments()}, {"{value}", Int64Key(k.Value).arguments()}, {"{space}", k.space()},
	} {
		text = strings.ReplaceAll(text, p[0], p[1])
	}
	return text
}

// takeSlotSQL takes one slot of a semaphore for the session at the head of the queue. That session
// holds the gate $4, and unlocks it when it has a slot, together with the notify flags $5 if it has
// set them. If it gets no slot and $6 is not -1, it counts the sessions that use a larger limit.
//
// $1 base, $2 limit, $3 first, $4 gate, $5 flags, $6 as $1 of limitsSQL.
const takeSlotSQL = `with recursive r(i, slot) as (
	select 0::int8, -1::int8
	union all
	select i + 1, case when pg_try_advisory_lock($1::int8 # (($3::int8 + i) % $2::int8))
		then ($3::int8 + i) % $2::int8 else -1 end
	from r where slot < 0 and i < $2::int8)
select array[x.slot], case when x.slot >= 0
		then case when pg_advisory_unlock($4::int8) is not null
			then case when (select count(pg_advisory_unlock_shared(f)) from unnest($5::int8[]) f) is not null then {token} end end else 0 end,
	pg_backend_pid(),
	case when x.slot < 0 and $6::int8 >= 0 then (select count(*) from pg_catalog.pg_locks
		where locktype = 'advisory' and objsubid = 2 and granted and classid::int8 = $6::int8 and objid::int8 & 65535 > least($2::int8, 65535)
			and database = (select oid from pg_catalog.pg_database where datname = current_database())) end,
	case when x.slot >= 0 then {leave gate} end
from (select max(slot) as slot from r offset 0) x`

// dropSharesSQL unlocks the shared key $1 until the session no longer holds it.
const dropSharesSQL = `with recursive r(had) as (
	select pg_advisory_unlock_shared({key})
	union all
	select pg_advisory_unlock_shared({key}) from r where had)
select x.n, 0::int8, pg_backend_pid() from (select count(*) as n from r) x`

// unlockAllSQL clears a session that holds nothing that it should keep. It follows any failed wait,
// because a wait can be granted and fail at the same time.
const unlockAllSQL = `select pg_advisory_unlock_all()::text is null, 0::int8, pg_backend_pid(), {leave gate}`

// valueTableSQL creates the table of values. Every role may use it, as every role that can connect
// may take any lock. The second argument is "if not exists " or empty.
const valueTableSQL = `create table %[2]s%[1]s (lock text primary key, token int8 not null, word bytea not null);
grant select, insert, update on table %[1]s to public;`

// readValueSQL returns the value of the lock $1 and its token, or nulls. writeValueSQL replaces
// them by the token $2 and the text $3.
const (
	readValueSQL = `select w.word, 0::int8, pg_backend_pid(), w.token
from (select 1) one left join {values} w on w.lock = $1::text`
	writeValueSQL = `with written as (insert into {values} (lock, token, word) values ($1::text, $2::int8, $3::bytea)
	on conflict (lock) do update set token = excluded.token, word = excluded.word returning 1)
select count(*), 0::int8, pg_backend_pid() from written`
)

// hashTextSQL hashes a text, whatever the encoding of the client is.
const hashTextSQL = `select hashtext(convert_from(decode('%x', 'hex'), 'UTF8'))`

// channelPrefix and a notify flag in hexadecimal are the channel for the releases of an object.
const channelPrefix = "distlock_"

// quoteLiteral returns s as an SQL string.
func quoteLiteral(s string) string {
	if strings.Contains(s, `\`) {
		return " E'" + strings.NewReplacer(`\`, `\\`, `'`, `''`).Replace(s) + "'"
	}
	return "'" + strings.ReplaceAll(s, "'", "''") + "'"
}

// setUpSQL reads the facts of the server. It changes the settings only if the connection has a
// server process of its own: behind a pooler they would end up in the session of another client.
// pg_settings has only the settings that this version knows. A statement_timeout that is already in
// force must not cancel the setup, so it is turned off first.
const setUpSQL = `set local statement_timeout = 0; select pg_backend_pid(), pg_is_in_recovery(), current_setting('server_version_num'),
	case when not pg_is_in_recovery() then ('x' || substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8))::bit(32)::int8 end,
	(select system_identifier from pg_control_system()), version(), ` + maySleepSQL + `,
	(select count(set_config(s.name, v.value, false))
	from (values %s) v(name, value) join pg_catalog.pg_settings s on s.name = v.name
	where %s)`

// factSQL reads the facts of setUpSQL one by one, in its order, with alternatives in case a
// statement is refused. settingSQL changes one setting.
var factSQL = [][]string{
	{"select pg_backend_pid()"},
	{"select pg_is_in_recovery()"},
	{"select current_setting('server_version_num')"},
	{
		"select ('x' || substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8))::bit(32)::int8",
		"select timeline_id from pg_control_checkpoint()",
	},
	{"select system_identifier from pg_control_system()"},
	{"select version()"},
	{"select " + maySleepSQL},
}

const maySleepSQL = `has_function_privilege('pg_sleep(float8)', 'execute')`

const settingSQL = `select set_config(name, %[2]s, false) from pg_catalog.pg_settings where name = %[1]s and %[3]s`

const clientPortSQL = `select coalesce(inet_client_port(), 0)`

// exclusionSQL takes a lock once and unlocks it twice. The second unlock succeeds only on a server
// that keeps no locks.
const exclusionSQL = `select pg_try_advisory_lock(k), pg_advisory_unlock(k), pg_advisory_unlock(k)
from (select pg_backend_pid() - 4611686018427387904 as k offset 0) x`

// markSessionSQL marks the server's session as used, and fails if it already has the mark.
// checkMarkSQL fails if it has none. The mark is a prepared statement, because a pooler must
// remove those between two clients in any case, while it may leave settings as they are.
const (
	markSessionSQL = "prepare distlock_reserved as select pg_backend_pid(); " + checkMarkSQL
	checkMarkSQL   = "execute distlock_reserved"
)

// One connection takes a key that nobody else uses, and another tries to take it; see checkSharedLocks.
const (
	probeLockSQL   = "select pg_advisory_lock(%s)"
	probeTrySQL    = "select pg_try_advisory_xact_lock(%s)"
	probeUnlockSQL = "select pg_advisory_unlock(%s)"
)

// ownerSQL returns the owner of a schema or else of the database, if this role is a member.
const ownerSQL = `select quote_ident(r.rolname) from pg_catalog.pg_roles r
	cross join (select (select nspowner from pg_catalog.pg_namespace where nspname = %s) as schema,
		(select datdba from pg_catalog.pg_database where datname = current_database()) as database) o
where r.oid in (o.schema, o.database) and pg_has_role(r.oid, 'USAGE') order by r.oid = o.schema desc limit 1`

// limitsSQL returns the advertised limits other than $2. $1 is the first number of their keys, as
// pg_locks has it.
const limitsSQL = `select array_agg(distinct objid::int8 & 65535), 0::int8, pg_backend_pid() from pg_catalog.pg_locks
where locktype = 'advisory' and objsubid = 2 and granted and classid::int8 = $1::int8 and objid::int8 & 65535 <> $2::int8
	and database = (select oid from pg_catalog.pg_database where datname = current_database())`

// queueLengthSQL returns the process that holds the key $1, or 0, and how many wait for it. $2 is
// the objsubid of the key in pg_locks.
const queueLengthSQL = `select array[coalesce(max(pid) filter (where granted), 0), count(*) filter (where not granted)], 0::int8, pg_backend_pid()
from pg_catalog.pg_locks where locktype = 'advisory' and classid::int8 << 32 | objid::int8 = $1::int8 and objsubid = $2::int8
	and database = (select oid from pg_catalog.pg_database where datname = current_database())`

// grantsSQL reads the advisory locks of this database, which every role may do. A prepared
// transaction has no process, but holds a lock on its own transaction id, by which it is found. The
// tenth column is %c of log_line_prefix, or only the process id if the role may not see when the
// session began. The next three describe the session's last statement. The last is since when the session is idle,
// if that is longer than the given milliseconds; a ping changes state_change, and not query_start.
const grantsSQL = `select l.classid::int8 << 32 | l.objid::int8, l.objsubid = 2, l.mode = 'ShareLock', l.granted, coalesce(l.pid, 0),
	a.application_name, coalesce(host(a.client_addr), ''), %s,
	case when l.pid is null then (select min(x.gid)
		from pg_catalog.pg_locks n join pg_catalog.pg_prepared_xacts x on x.transaction = n.transactionid
		where n.locktype = 'transactionid' and n.pid is null and n.virtualtransaction = l.virtualtransaction) end,
	coalesce(to_hex(trunc(extract(epoch from a.backend_start))::int8) || '.', '') || to_hex(l.pid),
	left(a.query, 40), case when a.state = 'idle' then extract(epoch from a.query_start) end, a.query_start - a.backend_start < '1 second',
	case when a.state = 'idle' and statement_timestamp() - a.state_change > '%d ms' then extract(epoch from a.state_change) end
from pg_catalog.pg_locks l left join pg_catalog.pg_stat_activity a using (pid)
where l.locktype = 'advisory' and l.database = (select oid from pg_catalog.pg_database where datname = current_database())
order by 8, 5`

// protectedSQL returns a row if the current role may not end one of the sessions: that role, and
// the role with which the session logged in. It makes the checks of pg_terminate_backend, which
// refuses a member that does not inherit (MEMBER without USAGE):
// https://www.postgresql.org/docs/current/functions-admin.html
const protectedSQL = `select me.rolname, owner.rolname from pg_catalog.pg_stat_activity a
	join pg_catalog.pg_roles owner on owner.oid = a.usesysid, pg_catalog.pg_roles me
where a.pid in (%s) and me.rolname = current_user and not me.rolsuper and (owner.rolsuper
	or not pg_has_role(me.oid, owner.oid, 'USAGE') and not pg_has_role(me.oid, 'pg_signal_backend', 'USAGE')) limit 1`

// breakSQL checks again who holds the locks, so a session that has released them meanwhile is left
// alone, with all its other holds.
const breakSQL = `select pg_terminate_backend(x.pid), x.held from (select l.pid, count(*) as held from pg_catalog.pg_locks l
	where l.locktype = 'advisory' and l.granted and l.database = (select oid from pg_catalog.pg_database where datname = current_database())
		and (l.pid, l.classid::int8 << 32 | l.objid::int8, l.objsubid = 2) in (values %s)
	group by l.pid offset 0) x`

// usageSQL takes the name of the schema of the table of values, in hex. Its last column says
// whether the role can use that table, or else create it.
const usageSQL = `select current_setting('max_locks_per_transaction')::int8 *
	(current_setting('max_connections')::int8 + current_setting('max_prepared_transactions')::int8),
	(select count(*) from pg_catalog.pg_locks where locktype = 'advisory'),
	current_setting('fsync'), quote_ident(current_user),
	exists (select from pg_catalog.pg_namespace n
		left join pg_catalog.pg_class t on t.relnamespace = n.oid and t.relname = 'distlock_word'
		where n.nspname = convert_from(decode('%x', 'hex'), 'UTF8') and has_schema_privilege(n.oid, 'usage') and coalesce(
			has_table_privilege(t.oid, 'select') and has_table_privilege(t.oid, 'insert') and has_table_privilege(t.oid, 'update'),
			has_schema_privilege(n.oid, 'create')))`

// The statements that take a lock for a transaction (TxSQL), and the expressions that try to
// (TxTrySQL). Readers and writers pass the turnstile {gate}, as sessions do: a waiting writer
// leaves the queue of the key after each slice, and only the turnstile then keeps later readers
// out. A transaction that already holds the lock skips the turnstile, where the writer is waiting
// for that very transaction.
//
// Only a rollback releases the lock of a transaction, so a reader that has waited for the
// turnstile raises an exception.
const (
	TxLock = "perform pg_advisory_xact_lock({key});"
	TxRead = `if not ` + txPassesSQL + ` then
		begin
			perform pg_advisory_xact_lock_shared({gate});
			raise exception 'passed';
		exception when raise_exception then
			null;
		end;` + txRemainingSQL + `
	end if;
	perform pg_advisory_xact_lock_shared({key});`
	TxWrite = `if not pg_try_advisory_xact_lock({gate}) and not ` + heldSQL + ` then
		perform pg_advisory_xact_lock({gate});` + txRemainingSQL + `
	end if;
	` + TxLock

	TxTryLock  = "pg_try_advisory_xact_lock({key})"
	TxTryRead  = "case when " + txPassesSQL + " then pg_try_advisory_xact_lock_shared({key}) end"
	TxTryWrite = "case when " + txPassesSQL + " then " + TxTryLock + " end"

	txPassesSQL = `(case when pg_try_advisory_lock_shared({gate}) then pg_advisory_unlock_shared({gate}) else ` + heldSQL + ` end)`
)

// TxSQL returns one message that runs such a statement, which may wait for the given time.
func TxSQL(take string, k Key, gate int64, wait time.Duration) string {
	return withTxKeys(strings.ReplaceAll(txBeginSQL+take+txEndSQL, "{wait}", strconv.FormatInt(max(1, wait.Milliseconds()), 10)), k, gate)
}

// TxTrySQL returns one message that evaluates such an expression. It refuses the same transactions
// as TxSQL, and returns its result in the same way.
func TxTrySQL(try string, k Key, gate int64) string {
	return withTxKeys(txCheckSQL+"select set_config('distlock.taken', case when "+try+" then 'yes' else '' end, true);\n"+txResultSQL, k, gate)
}

func withTxKeys(text string, k Key, gate int64) string {
	return strings.NewReplacer("{gate}", Int64Key(gate).arguments(), "{key}", k.arguments(),
		"{value}", Int64Key(k.Value).arguments(), "{space}", k.space()).Replace(text)
}

// txRemainingSQL goes between two waits. lock_timeout limits each of them, so it is set to the time
// that the first wait has left. Both waits are in one message, whose time is statement_timestamp.
const txRemainingSQL = ` perform set_config('lock_timeout',
	greatest(1, {wait} - extract(epoch from clock_timestamp() - statement_timestamp()) * 1000)::int::text, true);`

// The rest of the message around those statements. The old settings are saved as the server shows
// them, such as 30s, 1min or 1d, and restored without being parsed. After a failure, the rollback
// to the savepoint undoes everything. Outside a transaction, where a lock would end with the
// message, the server refuses the savepoint.
//
// A timeout is no failure: PL/pgSQL catches it and releases what the block has taken, so it is no
// error in the server's log. The last statement returns a row if the lock was taken, and TxTaken
// asks for the same.
const (
	txCheckSQL = `savepoint distlock;
select 1 / (` + txUsableSQL + `)::int;
`
	txBeginSQL = txCheckSQL + `select set_config('distlock.lock_timeout', current_setting('lock_timeout'), true),
	set_config('distlock.statement_timeout', current_setting('statement_timeout'), true),
	set_config('distlock.taken', '', true);
select set_config('lock_timeout', '{wait}', true), set_config('statement_timeout', '0', true);
do $distlock$begin
	`
	txEndSQL = `
	perform set_config('distlock.taken', 'yes', true);
exception when lock_not_available then
	null;
end$distlock$;
select set_config('lock_timeout', current_setting('distlock.lock_timeout'), true),
	set_config('statement_timeout', current_setting('distlock.statement_timeout'), true);
` + txResultSQL
	txResultSQL = `release savepoint distlock;
select 1 where ` + TxTaken
	TxTaken = `current_setting('distlock.taken') = 'yes'`
	TxUndo  = `rollback to savepoint distlock; release savepoint distlock`

	// txUsableSQL is true if a lock would protect anything in this transaction. Otherwise txCheckSQL
	// divides by zero.
	txUsableSQL = `not pg_is_in_recovery() and current_setting('transaction_isolation') <> 'repeatable read'`

	// TxBlocksOthers returns whether a statement waits for the end of this transaction.
	TxBlocksOthers = `select exists (select from pg_catalog.pg_locks where locktype = 'virtualxid' and not granted
	and virtualxid = (select virtualtransaction from pg_catalog.pg_locks where pid = pg_backend_pid() limit 1))`
)
