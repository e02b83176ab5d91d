//go:build unix && sqlite

package main

import _ "modernc.org/sqlite" // for sqlite: URLs
