module github.com/distlock/distlock-go/sqldb

go 1.26.0

require github.com/distlock/distlock-go/core v0.0.0-20270105195600-2ccfff9a804e
