module github.com/distlock/distlock-go/adapters/cron

go 1.26

require (
	github.com/distlock/distlock-go/core v0.0.0-20270103061241-3c1da6e66968
	github.com/robfig/cron/v3 v3.0.1
)
