package session

// setUpSQL reads the facts of the server. It changes the settings only if the connection has a
// server process of its own: behind a pooler they would end up in the session of another client.
// pg_settings has only the settings that this version knows.
const setUpSQL = `select pg_backend_pid(), pg_is_in_recovery(), current_setting('server_version_num'),
	case when not pg_is_in_recovery() then ('x' || substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8))::bit(32)::int8 end,
	(select system_identifier from pg_control_system()), version(), ` + maySleepSQL + `, ` + maySeeRowSecuritySQL + `,
	(select count(set_config(s.name, v.value, false))
	from (values %s) v(name, value) join pg_catalog.pg_settings s on s.name = v.name
	where %s)`

// noTimeoutSQL comes first, because a statement_timeout that is already in force must not cancel the setup.
const noTimeoutSQL = `set local statement_timeout = 0`

// headroomSQL returns Facts.Headroom, by the tightest of the three limits on connections. A superuser has only that of
// the server. The result is empty if the role may not read these tables; the block keeps that out of the server's log.
const headroomSQL = `do $distlock$begin
	perform set_config('distlock.headroom', least(
		(current_setting('max_connections')::int8 - current_setting('superuser_reserved_connections')::int8) * 3 / 4 - count(*),
		case when d.datconnlimit >= 0 and not r.rolsuper then d.datconnlimit::int8 * 3 / 4 - count(*) filter (where a.datid = d.oid) end,
		case when r.rolconnlimit >= 0 and not r.rolsuper then r.rolconnlimit::int8 * 3 / 4 - count(*) filter (where a.usesysid = r.oid) end)::text, true)
	from pg_catalog.pg_stat_activity a, pg_catalog.pg_database d, pg_catalog.pg_roles r
	where a.datid is not null and a.usesysid is not null and d.datname = current_database() and r.rolname = session_user
	group by d.datconnlimit, r.rolconnlimit, r.rolsuper;
exception when others then
	null;
end$distlock$;
select current_setting('distlock.headroom', true)`

// The columns of setUpSQL, which are also the indexes of factSQL.
const (
	factPID = iota
	factIsStandby
	factVersionNumber
	factTimeline
	factSystemID
	factVersionText
	factMaySleep
	factMaySeeRowSecurity
)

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
	{"select " + maySeeRowSecuritySQL},
}

const maySleepSQL = `has_function_privilege('pg_sleep(float8)', 'execute')`

const maySeeRowSecuritySQL = `has_function_privilege('row_security_active(text)', 'execute')`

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
