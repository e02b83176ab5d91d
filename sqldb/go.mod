module github.com/distlock/distlock-go/sqldb

go 1.27.0

require github.com/distlock/distlock-go/core v0.0.0-20270108120709-4d0d9863f5ed
