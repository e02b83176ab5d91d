module github.com/distlock/distlock-go/file

go 1.26.0

require (
	github.com/distlock/distlock-go/core v0.0.0-20270105101828-c7bf30a7e360
	golang.org/x/sys v0.30.0
)
