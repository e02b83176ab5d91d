package sqldb

// The SQL by which a connection describes its server; see server.go.

// postgresIdentity returns when the server has started, whether it is a standby, and the ID and the age in seconds of
// this server process. After SET ROLE the age may be hidden.
const postgresIdentity = `SELECT (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint::text, pg_is_in_recovery(), pg_backend_pid(), ` +
	`coalesce((SELECT extract(epoch FROM clock_timestamp() - backend_start) FROM pg_stat_get_activity(pg_backend_pid())), 0)::float8`

// postgresHistory returns the system identifier, and the timeline or, on a standby, 0.
const postgresHistory = `SELECT system_identifier::text, CASE WHEN pg_is_in_recovery() THEN 0 ` +
	`ELSE ('x' || substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8))::bit(32)::int8 END FROM pg_control_system()`

// mysqlIdentity returns a name of the server, its clock and uptime in seconds, read_only, and the ID of the connection.
// Both times are those of the statement's start, so their difference is constant. MariaDB executes only the
// first comment, and MySQL only the second.
const mysqlIdentity = `SELECT CONCAT_WS(':', @@server_id, @@hostname, @@port), UNIX_TIMESTAMP(), variable_value, CONCAT(@@GLOBAL.read_only), CONNECTION_ID() ` +
	`FROM /*M! information_schema.global_status */ /*!50706 performance_schema.global_status */ WHERE variable_name = 'Uptime'`

// mysqlProduct is spelled as the command-line client sends it, because ProxySQL answers only that by itself.
const mysqlProduct = `select @@version_comment limit 1`

// mysqlHistory returns the name of the server in GTIDs, the GTIDs that it has applied, read_only, whether it uses GTIDs, and
// whether it is MariaDB with Galera. Not every build has the variable wsrep_on.
const mysqlHistory = `SELECT /*M! CONCAT('-', @@GLOBAL.server_id, '-'), @@gtid_slave_pos, CONCAT(@@GLOBAL.read_only), 1, ` +
	`EXISTS (SELECT 1 FROM information_schema.global_variables WHERE variable_name = 'wsrep_on' AND variable_value = 'ON') */ ` +
	`/*!50706 @@server_uuid, @@GLOBAL.gtid_executed, CONCAT(@@GLOBAL.read_only), @@gtid_mode = 'ON', 0 */`

// mysqlGroup returns a name, and the group of a member of group replication. Another server returns no row, or no group.
const mysqlGroup = `SHOW GLOBAL VARIABLES LIKE 'group_replication_group_name'`

// mariadbLoginLimit returns a name and after how many refused logins MariaDB blocks an account. MySQL returns no row.
const mariadbLoginLimit = `SHOW GLOBAL VARIABLES LIKE 'max_password_errors'`

// mysqlAccount returns the definition of the session's account, which needs no privilege.
const mysqlAccount = `SHOW CREATE USER CURRENT_USER()`

// deleteMarker is for an operator. Its argument is the table.
const deleteMarker = `DELETE FROM %s WHERE name = '` + markerKey + `';`
