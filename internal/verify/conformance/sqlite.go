//go:build sqlite

package main

import _ "modernc.org/sqlite" // for sqlite: URLs
