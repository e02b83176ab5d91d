module github.com/distlock/distlock-go/adapters/cron

go 1.26

require (
	github.com/distlock/distlock-go/core v0.0.0-20261230064842-6926342e8002
	github.com/robfig/cron/v3 v3.0.1
)
