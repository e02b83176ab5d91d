module github.com/distlock/distlock-go/adapters/gocron

go 1.27.0

require (
	github.com/distlock/distlock-go/core v0.0.0-20270110124314-0e7ec2452b20
	github.com/go-co-op/gocron/v2 v2.21.2
	github.com/google/uuid v1.6.0
	github.com/jonboulle/clockwork v0.5.0
)

require github.com/robfig/cron/v3 v3.0.1 // indirect
