package distlock

import (
	"context"

	"github.com/distlock/distlock-go/core/memory"
	"github.com/distlock/distlock-go/file"
	"github.com/distlock/distlock-go/postgres"
	"github.com/distlock/distlock-go/redis"
	"github.com/distlock/distlock-go/sqldb"
)

// FileProvider and FileOptions are those of package file.
type (
	// FileProvider is [file.Provider].
	//
	// In a terminal: go doc -all distlock-go/file Provider
	FileProvider = file.Provider

	// FileOptions is [file.Options].
	//
	// In a terminal: go doc -all distlock-go/file Options
	FileOptions = file.Options
)

// NewFile returns a provider whose locks are files in dir; see [file.New].
func NewFile(dir string, opts *FileOptions) (*FileProvider, error) { return file.New(dir, opts) }

// FileAt returns the lock on exactly that file or directory, as flock(1) takes it; see [file.At].
func FileAt(path string) RWLock { return file.At(path) }

// MemoryProvider, MemoryOptions and MemoryServer are those of package core/memory.
type (
	// MemoryProvider is [memory.Provider].
	//
	// In a terminal: go doc -all distlock-go/core/memory Provider
	MemoryProvider = memory.Provider

	// MemoryOptions is [memory.Options].
	//
	// In a terminal: go doc -all distlock-go/core/memory Options
	MemoryOptions = memory.Options

	// MemoryServer is [memory.Server].
	//
	// In a terminal: go doc -all distlock-go/core/memory Server
	MemoryServer = memory.Server
)

// NewMemoryServer returns a server in memory that several providers can share, as if each were
// on a machine of its own: pass it to [NewMemory] as Server.
func NewMemoryServer() *MemoryServer { return memory.NewServer() }

// NewMemory returns a provider whose locks are in the memory of this process,
// for tests and examples; see [memory.New].
func NewMemory(opts *MemoryOptions) (*MemoryProvider, error) { return memory.New(opts) }

// PostgresProvider and PostgresOptions are those of package postgres.
type (
	// PostgresProvider is [postgres.Provider].
	//
	// In a terminal: go doc -all distlock-go/postgres Provider
	PostgresProvider = postgres.Provider

	// PostgresOptions is [postgres.Options].
	//
	// In a terminal: go doc -all distlock-go/postgres Options
	PostgresOptions = postgres.Options
)

// OpenPostgres returns a provider whose locks are advisory locks of the database
// that a connection string names; see [postgres.Open].
func OpenPostgres(ctx context.Context, dsn string, opts *PostgresOptions) (*PostgresProvider, error) {
	return postgres.Open(ctx, dsn, opts)
}

// RedisProvider, RedLockProvider and RedisOptions are those of package redis.
type (
	// RedisProvider is [redis.Provider].
	//
	// In a terminal: go doc -all distlock-go/redis Provider
	RedisProvider = redis.Provider

	// RedLockProvider is [redis.RedLock].
	//
	// In a terminal: go doc -all distlock-go/redis RedLock
	RedLockProvider = redis.RedLock

	// RedisOptions is [redis.Options].
	//
	// In a terminal: go doc -all distlock-go/redis Options
	RedisOptions = redis.Options
)

// OpenRedis returns a provider whose locks are on the Redis deployment that a URL
// names; see [redis.Open].
func OpenRedis(ctx context.Context, url string, opts *RedisOptions) (*RedisProvider, error) {
	return redis.Open(ctx, url, opts)
}

// OpenRedLock returns a provider whose locks are on a majority of independent
// Redis servers; see [redis.OpenRedLock].
func OpenRedLock(servers []string, opts *RedisOptions) (*RedLockProvider, error) {
	return redis.OpenRedLock(servers, opts)
}

// SQLProvider and SQLOptions are those of package sqldb.
type (
	// SQLProvider is [sqldb.Provider].
	//
	// In a terminal: go doc -all distlock-go/sqldb Provider
	SQLProvider = sqldb.Provider

	// SQLOptions is [sqldb.Options].
	//
	// In a terminal: go doc -all distlock-go/sqldb Options
	SQLOptions = sqldb.Options
)
