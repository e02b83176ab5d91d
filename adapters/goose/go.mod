module github.com/distlock/distlock-go/adapters/goose

go 1.27.0

require (
	github.com/distlock/distlock-go/core v0.0.0-20270110124314-0e7ec2452b20
	github.com/pressly/goose/v3 v3.24.2
)

require (
	github.com/mfridman/interpolate v0.0.2 // indirect
	github.com/sethvargo/go-retry v0.3.0 // indirect
	go.uber.org/multierr v1.11.0 // indirect
	golang.org/x/sync v0.12.0 // indirect
)
