module github.com/distlock/distlock-go/adapters/cron

go 1.26

require (
	github.com/distlock/distlock-go/core v0.0.0-20270105195600-2ccfff9a804e
	github.com/robfig/cron/v3 v3.0.1
)
