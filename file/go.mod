module github.com/distlock/distlock-go/file

go 1.27.0

require (
	github.com/distlock/distlock-go/core v0.0.0-20270109182753-20f49fae1127
	golang.org/x/sys v0.30.0
)
