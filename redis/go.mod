module github.com/distlock/distlock-go/redis

go 1.27.0

require (
	github.com/distlock/distlock-go/core v0.0.0-20270110124314-0e7ec2452b20
	github.com/redis/go-redis/v9 v9.23.0
)

require (
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	go.uber.org/atomic v1.12.0 // indirect
	golang.org/x/sys v0.48.0 // indirect
)
