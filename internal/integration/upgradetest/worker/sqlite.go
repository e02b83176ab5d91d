//go:build sqlite

package main

// The driver takes long to compile and to link, so only the workers for SQLite have it.
import _ "modernc.org/sqlite"
