module github.com/distlock/distlock-go/adapters/migrate

go 1.26

require (
	github.com/distlock/distlock-go/core v0.0.0-20261225214450-1add50404c5b
	github.com/golang-migrate/migrate/v4 v4.20.1
)
