module github.com/distlock/distlock-go/adapters/cron

go 1.27.0

require (
	github.com/distlock/distlock-go/core v0.0.0-20270110083856-db434e1e8a35
	github.com/robfig/cron/v3 v3.0.1
)
