module github.com/distlock/distlock-go/adapters/migrate

go 1.26

require (
	github.com/distlock/distlock-go/core v0.0.0-20261225223002-27e0dd79e7cc
	github.com/golang-migrate/migrate/v4 v4.20.1
)
