package session

import (
	"strconv"
	"strings"
	"time"
)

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

// withTxKeys fills the keys in. Only txCheckSQL has their values, and passes them on as settings; see beginWaitSQL.
func withTxKeys(text string, k Key, gate int64) string {
	return strings.NewReplacer(
		"{key value}", strconv.FormatInt(k.Value, 10), "{key}", passedKey(k), "{space}", k.space(),
		"{gate value}", strconv.FormatInt(gate, 10), "{gate}", "current_setting('distlock.gate')::int8",
	).Replace(text)
}

// txRemainingSQL goes between two waits. lock_timeout limits each of them, so it is set to the time
// that the first wait has left. Both waits are in one message, whose time is statement_timestamp.
const txRemainingSQL = ` perform set_config('lock_timeout',
	greatest(1, current_setting('distlock.slice')::int8 - extract(epoch from clock_timestamp() - statement_timestamp()) * 1000)::int::text, true);`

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
select 1 / (` + txUsableSQL + `)::int, set_config('distlock.key', '{key value}', true), set_config('distlock.gate', '{gate value}', true);
`
	txBeginSQL = txCheckSQL + `select set_config('distlock.lock_timeout', current_setting('lock_timeout'), true),
	set_config('distlock.statement_timeout', current_setting('statement_timeout'), true),
	set_config('distlock.taken', '', true);
select set_config('lock_timeout', '{wait}', true), set_config('distlock.slice', '{wait}', true), set_config('statement_timeout', '0', true);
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
