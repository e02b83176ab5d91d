module github.com/distlock/distlock-go/sqldb

go 1.27.0

require github.com/distlock/distlock-go/core v0.0.0-20270108103305-8eb7c4032c8d
