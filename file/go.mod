module github.com/distlock/distlock-go/file

go 1.27.0

require (
	github.com/distlock/distlock-go/core v0.0.0-20270110124314-0e7ec2452b20
	golang.org/x/sys v0.30.0
)
