module github.com/distlock/distlock-go/file

go 1.26.0

require (
	github.com/distlock/distlock-go/core v0.0.0-20261228230258-a4b8db10ea3e
	golang.org/x/sys v0.30.0
)
