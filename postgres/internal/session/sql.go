package session

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
)

// All SQL of sessions and transactions is here, or in the files whose names end in _sql.go.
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
	stmtFlagIsFree
	stmtSetChannel
	stmtBeginWait
	stmtWaitLock
	stmtWaitGate
	stmtWaitRead
	stmtWaitWrite
	stmtPermitBehindGate
	stmtDropShares
	stmtDropSharesPair
	stmtUnlockAll
	stmtReadValue
	stmtValuesHidden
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
	stmtBatch:            {name: "distlock_batch", many: "cardinality($1::int4[])"},
	stmtUndo:             {name: "distlock_undo"},
	stmtLocks:            {name: "distlock_locks", text: locksSQL, many: "(cardinality($1::int8[]) + cardinality($2::int8[]))"},
	stmtLock:             {name: "distlock_lock", text: lockSQL},
	stmtUnlock:           {name: "distlock_unlock", text: unlockSQL},
	stmtRelock:           {name: "distlock_relock", text: relockSQL},
	stmtPermits:          {name: "distlock_permits", text: permitsSQL, many: "$6::int4"},
	stmtLimits:           {name: "distlock_limits", text: limitsSQL},
	stmtQueueLength:      {name: "distlock_crowd", text: queueLengthSQL},
	stmtFlagIsFree:       {name: "distlock_flag_is_free", text: flagIsFreeSQL},
	stmtSetChannel:       {text: setChannelSQL},
	stmtBeginWait:        {name: "distlock_begin_wait", text: beginWaitSQL},
	stmtWaitLock:         {name: "distlock_wait_lock", text: waitedSQL},
	stmtWaitGate:         {name: "distlock_wait_gate", text: waitedGateSQL},
	stmtWaitRead:         {name: "distlock_wait_read", text: waitedDataSQL, with: []string{"{shared}", "_shared"}},
	stmtWaitWrite:        {name: "distlock_wait_write", text: waitedDataSQL, with: []string{"{shared}", ""}},
	stmtPermitBehindGate: {name: "distlock_wait_queue", text: permitBehindGateSQL},
	stmtDropShares:       {name: "distlock_sweep", text: dropSharesSQL, with: []string{"{key}", "$1::int8"}},
	stmtDropSharesPair:   {name: "distlock_sweep_pair", text: dropSharesSQL, with: []string{"{key}", "($1::int8 >> 32)::int4, $1::int8::bit(32)::int4"}},
	stmtUnlockAll:        {name: "distlock_unlock_all", text: unlockAllSQL},

	// These cannot be prepared while their table is missing. If they had names, the request
	// after a failed one could be in flight already, and use a statement that does not exist.
	stmtReadValue:    {text: readValueSQL},
	stmtValuesHidden: {text: valuesHiddenSQL()},
	stmtWriteValue:   {text: writeValueSQL},
}

// isAboutValues reports whether the statement concerns the table of values, and no lock.
func (st statement) isAboutValues() bool {
	return st == stmtReadValue || st == stmtValuesHidden || st == stmtWriteValue
}

// sql returns the text of a statement, with its placeholders filled in for the server that f describes.
func (st statement) sql(f *Facts) string {
	template := &statements[st]
	text := template.text
	if text == "" { // The general statements are generated.
		text = batchSQL()
	}
	token := "0::int8" // An undo must work even without the token sequence.
	if st != stmtUndo {
		token = f.fillTokenSQL(f.nextTokenSQL(), "{many}", cmp.Or(template.many, "1"))
	}
	enterGate, leaveGate := f.gateTimeoutSQL()
	common := []string{"{token}", token, "{enter gate}", enterGate, "{leave gate}", leaveGate}
	common = append(common, "{values}", f.valueTable, "{token of value}", f.tokenOfValueSQL())
	return strings.NewReplacer(append(common, template.with...)...).Replace(text)
}

// gateTimeoutSQL returns the expressions that set and reset the idle timeout of a session that holds a gate. Before
// PostgreSQL 14 they do nothing.
func (f Facts) gateTimeoutSQL() (enter, leave string) {
	if f.Version < 140000 {
		return "''", "''"
	}
	enter = fmt.Sprintf(idleTimeoutSQL, f.gateTimeout.Milliseconds())
	leave = fmt.Sprintf(idleTimeoutSQL, f.SilenceLimit.Milliseconds())
	return enter, leave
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
	cases := opcodeCases(0, "k") + opcodeCases(opPair, "(k >> 32)::int4, k::bit(32)::int4")
	return `select a.r, case when a.best = 1 then {token} else 0 end, pg_backend_pid(),
	case when a.told then
		case when pg_try_advisory_lock($4::int8) then case when pg_advisory_unlock($4::int8) then 0 end
		else (select count(case when pg_try_advisory_lock(g) then pg_advisory_unlock(g)::text
				else pg_notify('` + channelPrefix + `' || to_hex(g), '')::text end)
			from unnest($1::int4[], $3::int8[]) as f(o, g) where o % 16 in (4, 5, 10)) end end
from (select array_agg(r) as r, max(r) as best, bool_or(r = -2) as told
	from (select case o` + cases + `
		else -4 end::int4 as r
	from unnest($1::int4[], $2::int8[], $3::int8[]) as t(o, k, g) offset 0) x offset 0) a`
}

// opcodeCases returns the WHEN branches of an SQL CASE that runs the operation of an opcode and yields its
// reply code. key is the SQL for the arguments of the lock functions. offset is added to each opcode: 0 for a
// key that is one int8, and opPair for a pair of int4.
func opcodeCases(offset Opcode, key string) string {
	call := func(function string, ifTrue, ifFalse int) string {
		return fmt.Sprintf("case when %s(%s) then %d else %d end", function, key, ifTrue, ifFalse)
	}
	var cases strings.Builder
	for _, c := range []struct {
		op  Opcode
		sql string
	}{
		{OpLock, call("pg_try_advisory_lock", ReplyTaken, replyBusy)},
		{OpUnlock, call("pg_advisory_unlock", ReplyReleased, replyNotHeld)},
		{OpRead, throughTurnstileSQL("pg_try_advisory_lock_shared", key)},
		{OpWrite, throughTurnstileSQL("pg_try_advisory_lock", key)},
		{OpUnlockRead, call("pg_advisory_unlock_shared", ReplyReleased, replyNotHeld)},
		{OpShare, call("pg_try_advisory_lock_shared", ReplyTaken, replyBusy)},
		{opDrop, call("pg_advisory_unlock", ReplySilent, replyNotHeld)},
		{opDropShared, call("pg_advisory_unlock_shared", ReplySilent, replyNotHeld)},
		{OpSetFlag, fmt.Sprintf("case when pg_advisory_lock_shared(%s) is not null then %d end", key, ReplySilent)},
		{opNotify, strconv.Itoa(ReplyReleased)},
	} {
		fmt.Fprintf(&cases, "\n\twhen %d then %s", c.op+offset, c.sql)
	}
	return cases.String()
}

// throughTurnstileSQL returns an expression that locks the turnstile g shared, calls the function tryLock on key,
// and unlocks the turnstile.
func throughTurnstileSQL(tryLock, key string) string {
	return fmt.Sprintf(`case when pg_try_advisory_lock_shared(g)
		then case when %s(%s)
			then case when pg_advisory_unlock_shared(g) then %d end
			else case when pg_advisory_unlock_shared(g) then %d end end
		else %d end`, tryLock, key, ReplyTaken, replyBusy, replyTurnstile)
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

// permitsSQL takes up to $6 free permits of a semaphore, unless somebody waits at its gate or at the
// gate of the limit; see TakePermits. Permit i has the key base # i. The statement tries one permit at
// a time, beginning with $3, and stops when it has enough; a plain scan with LIMIT would take permits
// that it does not return. It skips the permits that this session holds ($4), because the server
// would grant them again.
//
// $1 base, $2 limit, $3 first, $4 held permits, $5 gate, $6 number wanted, $7 skip the gates.
const permitsSQL = `with recursive r(i, permit, got) as (
	select 0::int8, -1::int8, 0 where case when $7::bool then true when pg_try_advisory_lock_shared($5::int8)
		then case when pg_try_advisory_lock_shared($5::int8 # $2::int8) then true else not pg_advisory_unlock_shared($5::int8) end end
	union all
	select i + 1, s, got + (s >= 0)::int
	from (select i, got, case
			when ($3::int8 + i) % $2::int8 = any($4::int8[]) then -1
			when pg_try_advisory_lock($1::int8 # (($3::int8 + i) % $2::int8)) then ($3::int8 + i) % $2::int8
			else -1 end as s
		from r where got < $6::int4 and i < $2::int8 offset 0) y)
select x.permits, case when x.permits is not null then {token} else 0 end, pg_backend_pid(),
	case when x.n > 0 and not $7::bool then case when pg_advisory_unlock_shared($5::int8 # $2::int8) then pg_advisory_unlock_shared($5::int8) end end
from (select array_agg(permit) filter (where permit >= 0) as permits, count(*) as n from r offset 0) x`

// readValueSQL returns the value of the lock $1 and its token, or nulls. writeValueSQL replaces
// them by the token $2 and the text $3.
const (
	readValueSQL = `select w.word, 0::int8, pg_backend_pid(), {token of value}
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
