// Package schematest tests the tables and the sequence of distlock in a database of PostgreSQL that has an HTTP layer,
// rotating logins, replication, row-level security or unusual settings. Each test has a server of its own,
// because roles belong to the server.
//
// No PostgREST runs. The tests log in as it does, and change the role and the settings as it does for a request.
package schematest
