module github.com/distlock/distlock-go/adapters/cron

go 1.27.0

require (
	github.com/distlock/distlock-go/core v0.0.0-20270110124314-0e7ec2452b20
	github.com/robfig/cron/v3 v3.0.1
)
