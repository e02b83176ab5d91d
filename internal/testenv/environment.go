//go:build unix

package testenv

import (
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
)

// A service is a set of servers that tests share, and find through a variable.
type service struct {
	name     string // for cmd/testenv and [SkipVar]; several services may have the same
	modules  string // those whose tests need it, separated by spaces
	variable string
	start    starter
}

// A starter starts servers, and adds them to the environment under the variable.
type starter func(ctx context.Context, e *Environment, variable string) error

// Services is a list of servers that tests can share.
type Services []service

// BasicServices returns the servers of the backends of package distlock. Package backends adds the others.
func BasicServices() Services {
	all := Services{
		{"postgres", "postgres sqldb", PostgresVar, startSharedPostgres},
		{"redis", "redis", RedisVar, share(StartRedis, RedisConfig{}, (*Redis).URL)},
		{"redis", "redis", RedisClusterVar, share(StartRedisCluster, RedisClusterConfig{DownAfter: time.Minute}, joinAddrs)},
		{"redis", "redis", RedisSentinelVar, share(StartRedisSentinel, RedisSentinelConfig{DownAfter: time.Minute}, func(s *RedisSentinel) string { return s.Name + "@" + joinAddrs(s) })},
		{"redis", "redis", RedisNodesVar, share(func(ctx context.Context, n int) (RedisNodes, error) { return StartRedisNodes(ctx, n, RedisConfig{}) }, 5, joinAddrs)},
		{"mariadb", "sqldb", MariaDBVar, share(StartMariaDB, MariaDBConfig{}, (*MariaDB).DSN)},
	}
	if os.Getenv(CockroachBinVar)+os.Getenv(CockroachImageVar) != "" {
		all = append(all, service{"cockroach", "sqldb", CockroachVar, sharePlain(StartCockroach, (*Cockroach).URL)})
	}
	return all
}

// With adds the servers that the tests of a module need, or those of no module if it is "". start returns
// them, and the value of the variable.
func (all Services) With(name, module, variable string, start func(context.Context) (io.Closer, string, error)) Services {
	return append(all, service{name, module, variable, func(ctx context.Context, e *Environment, variable string) error {
		servers, value, err := start(ctx)
		if err == nil {
			e.add(servers, variable, value)
		}
		return err
	}})
}

func share[C any, S io.Closer](start func(context.Context, C) (S, error), cfg C, value func(S) string) starter {
	return sharePlain(func(ctx context.Context) (S, error) { return start(ctx, cfg) }, value)
}

func sharePlain[S io.Closer](start func(context.Context) (S, error), value func(S) string) starter {
	return func(ctx context.Context, e *Environment, variable string) error {
		server, err := start(ctx)
		if err == nil {
			e.add(server, variable, value(server))
		}
		return err
	}
}

func joinAddrs[S interface{ Addrs() []string }](servers S) string {
	return strings.Join(servers.Addrs(), ",")
}

// Names returns the names of the servers that [Services.Start] can start.
func (all Services) Names() (names []string) {
	for _, s := range all {
		names = append(names, s.name)
	}
	return slices.Compact(names)
}

// NeedsOf returns the names of the servers that the tests of the given modules need. A module is a
// directory as go.work has it. Modules that are listed in [SkipVar] need nothing.
func (all Services) NeedsOf(modules ...string) (names []string) {
	for _, s := range all {
		for _, module := range modules {
			module = strings.TrimPrefix(module, "./")
			if !Skipped(module) && slices.Contains(strings.Fields(s.modules), module) {
				names = append(names, s.name)
			}
		}
	}
	return slices.Compact(names)
}

// Environment is a set of running servers and the variables with their addresses.
type Environment struct {
	mu      sync.Mutex
	vars    []string
	closers []io.Closer
}

// Start starts the servers with these names, unless a variable of this process already
// names them. The caller must Close it.
func (all Services) Start(ctx context.Context, names ...string) (*Environment, error) {
	removeStaleDirs()
	e := &Environment{vars: []string{RequireServers + "=1"}}
	errs := make([]error, len(all))
	var starting sync.WaitGroup
	for i, s := range all {
		if slices.Contains(names, s.name) && os.Getenv(s.variable) == "" {
			starting.Go(func() { errs[i] = s.start(ctx, e, s.variable) })
		}
	}
	starting.Wait()
	if err := errors.Join(errs...); err != nil {
		return nil, errors.Join(err, e.Close())
	}
	return e, nil
}

// Vars returns the variables as name=value. Those that were set before are not
// among them.
func (e *Environment) Vars() []string { return e.vars }

// Close stops the servers and removes their data.
func (e *Environment) Close() error {
	var errs []error
	for _, c := range slices.Backward(e.closers) { // A pooler before its server.
		errs = append(errs, c.Close())
	}
	return errors.Join(errs...)
}

// add keeps a server to be closed and sets its variable.
func (e *Environment) add(c io.Closer, name, value string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.closers = append(e.closers, c)
	e.vars = append(e.vars, name+"="+value)
}

// startSharedPostgres starts a server and two poolers in front of it.
func startSharedPostgres(ctx context.Context, e *Environment, variable string) error {
	made, err := makeTemplate(ctx)
	if err != nil {
		return err
	}
	if made != nil {
		e.add(made, PostgresTemplateVar, made.String())
	}
	pg, err := StartPostgres(ctx, PostgresConfig{template: made.String()})
	if err != nil {
		return err
	}
	e.add(pg, variable, pg.URL())
	for name, mode := range map[string]string{
		PgBouncerSessionVar:     "session",
		PgBouncerTransactionVar: "transaction",
	} {
		if os.Getenv(name) != "" {
			continue
		}
		pooler, err := StartPgBouncer(ctx, PgBouncerConfig{Upstream: pg, Mode: mode})
		if err != nil {
			return err
		}
		e.add(pooler, name, pooler.URL())
	}
	return nil
}
