module github.com/distlock/distlock-go/sqldb

go 1.26.0

require github.com/distlock/distlock-go/core v0.0.0-20270105165609-8e8ed1564f21
