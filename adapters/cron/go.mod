module github.com/distlock/distlock-go/adapters/cron

go 1.27.0

require (
	github.com/distlock/distlock-go/core v0.0.0-20270109154832-aa7d078298ed
	github.com/robfig/cron/v3 v3.0.1
)
