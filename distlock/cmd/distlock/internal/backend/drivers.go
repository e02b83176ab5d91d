package backend

import (
	_ "github.com/go-sql-driver/mysql" // for mysql: URLs
)
