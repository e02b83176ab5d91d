module github.com/distlock/distlock-go/sqldb

go 1.27.0

require github.com/distlock/distlock-go/core v0.0.0-20270108191018-dd6c668b6295
