//go:build sqlite

package backend

import (
	_ "modernc.org/sqlite" // for sqlite: URLs
)
