package session

// These statements return when the server has started, in µs; the age of this server process in seconds; and where
// the server's last recovery has ended in the WAL, which identityWithoutRecoverySQL leaves empty.
//
// After one of its processes has crashed, the server ends all sessions and recovers, but keeps its start time.
// Each recovery replays at least the record that has ended the one before, so its position is greater. The
// position then stays the same until the next restart.
const (
	identitySQL                = startAndAgeSQL + `, coalesce(pg_last_wal_replay_lsn(), '0/0')`
	identityWithoutRecoverySQL = startAndAgeSQL + `, ''`

	startAndAgeSQL = `select (extract(epoch from pg_postmaster_start_time()) * 1000000)::int8,
	(select extract(epoch from clock_timestamp() - backend_start) from pg_stat_get_activity(pg_backend_pid()))`
)

// The first argument of these statements is the table of values.
const (
	readMarkerSQL = `select ` + timeSQL + `, (select encode(word, 'hex') from %s where lock = 'failover')`
	noMarkerSQL   = `select ` + timeSQL + `, ''`
	swapMarkerSQL = `insert into %s as w (lock, token, word) values ('failover', 0, decode('%x', 'hex'))
	on conflict (lock) do update set word = excluded.word where w.word = decode('%x', 'hex')`
	deleteMarkerSQL = `delete from %s where lock = 'failover';`
)
