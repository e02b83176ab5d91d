module github.com/distlock/distlock-go/distlock

go 1.27.0

require (
	github.com/distlock/distlock-go/core v0.0.0-20270110124314-0e7ec2452b20
	github.com/distlock/distlock-go/file v0.0.0-20270110124314-0e7ec2452b20
	github.com/distlock/distlock-go/postgres v0.0.0-20270110124314-0e7ec2452b20
	github.com/distlock/distlock-go/redis v0.0.0-20270110124314-0e7ec2452b20
	github.com/distlock/distlock-go/sqldb v0.0.0-20270110124314-0e7ec2452b20
	github.com/jackc/pgx/v5 v5.7.4
)

require (
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/jackc/pgpassfile v1.0.0 // indirect
	github.com/jackc/pgservicefile v0.0.0-20240606120523-5a60cdf6a761 // indirect
	github.com/jackc/puddle/v2 v2.2.2 // indirect
	github.com/redis/go-redis/v9 v9.23.0 // indirect
	go.uber.org/atomic v1.12.0 // indirect
	golang.org/x/crypto v0.31.0 // indirect
	golang.org/x/sync v0.10.0 // indirect
	golang.org/x/sys v0.48.0 // indirect
	golang.org/x/text v0.21.0 // indirect
)
