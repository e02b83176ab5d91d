package session

import "github.com/distlock/distlock-go/core/pgschema"

// These create the table of values. Every role may use it, as every role that can connect may take any lock.
const (
	createValueTableSQL = `create table %s (lock text primary key, token int8 not null, word bytea not null)`
	grantValueTableSQL  = `grant select, insert, update on table %s to public`
)

// beginCreationSQL limits how long a process that stops while it creates the table can keep others from creating it.
const beginCreationSQL = `begin; set local idle_in_transaction_session_timeout = '30s'; `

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

// tokenOfValueSQL returns the token in the row w of the table of values. Without a row it is null, or TokenIfPolicyApplies.
// The type of w has the name of its table.
func (f Facts) tokenOfValueSQL() string {
	if !f.maySeeRowSecurity { // The server would refuse the whole read.
		return "w.token"
	}
	return `coalesce(w.token, case when row_security_active(pg_typeof(w)::text) then -1 end)`
}

// valuesHiddenSQL returns the request of ValuesHidden. Its columns are those of readValueSQL.
func valuesHiddenSQL() string {
	return `select null::bytea, 0::int8, pg_backend_pid(), count(*) from pg_catalog.pg_class c
where c.oid = $1::text::regclass and ` + pgschema.HidesRowsSQL()
}
