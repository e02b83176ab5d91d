package session

// identitySQL returns when the server has started, in µs, and the age of this server process in seconds.
const identitySQL = `select (extract(epoch from pg_postmaster_start_time()) * 1000000)::int8,
	(select extract(epoch from clock_timestamp() - backend_start) from pg_stat_get_activity(pg_backend_pid()))`

// The first argument of these statements is the table of values.
const (
	readMarkerSQL = `select ` + timeSQL + `, (select encode(word, 'hex') from %s where lock = 'failover')`
	noMarkerSQL   = `select ` + timeSQL + `, ''`
	swapMarkerSQL = `insert into %s as w (lock, token, word) values ('failover', 0, decode('%x', 'hex'))
	on conflict (lock) do update set word = excluded.word where w.word = decode('%x', 'hex')`
	deleteMarkerSQL = `delete from %s where lock = 'failover';`
)
