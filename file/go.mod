module github.com/distlock/distlock-go/file

go 1.26.0

require (
	github.com/distlock/distlock-go/core v0.0.0-20270102195729-7f3dde75c1a7
	golang.org/x/sys v0.30.0
)
