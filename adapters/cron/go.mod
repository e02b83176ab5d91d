module github.com/distlock/distlock-go/adapters/cron

go 1.26

require (
	github.com/distlock/distlock-go/core v0.0.0-20261231231456-4e3841039f73
	github.com/robfig/cron/v3 v3.0.1
)
