module github.com/distlock/distlock-go/file

go 1.26.0

require (
	github.com/distlock/distlock-go/core v0.0.0-20270105195600-2ccfff9a804e
	golang.org/x/sys v0.30.0
)
