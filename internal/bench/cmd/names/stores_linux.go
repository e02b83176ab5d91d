package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	_ "modernc.org/sqlite"

	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/mongodb"
)

// A usage is what one server stores.
type usage struct {
	items int64 // files, keys, rows, documents or Leases
	bytes int64
}

// A store looks at a server without distlock.
type store interface {
	usage(context.Context) (usage, error)
}

// A backdater is a store whose items the providers remove.
type backdater interface {
	// backdate makes all items old enough to be removed.
	backdate(context.Context) error
}

// versionAt returns the version of a record that was last used that many days ago.
func versionAt(daysAgo int) int64 { return time.Now().AddDate(0, 0, -daysAgo).UnixMicro() }

// A target is a backend that can be measured.
type target struct {
	name    string
	backend string // whose servers are started
	store   func(*backends.Deployment) store
	url     func(*backends.Deployment) string // nil: that of the deployment
}

func targetName(t target) string { return t.name }

func targets() []target {
	return []target{
		{name: "file", backend: "file", store: newDirectory},
		{name: "postgres", backend: "postgres", store: newAdvisoryLocks},
		{name: "redis", backend: "redis", store: newRedis},
		{name: "redlock", backend: "redlock", store: newRedis},
		{name: "table", backend: "table", store: newPostgresTable},
		{name: "mysql", backend: "mysql", store: newMySQLTable},
		{name: "sqlite", backend: "file", store: newSQLiteTable, url: func(d *backends.Deployment) string { return "sqlite://" + sqlitePath(d) }},
		{name: "etcd", backend: "etcd", store: newEtcd},
		{name: "kubernetes", backend: "kubernetes", store: newKubernetes},
		{name: "mongodb", backend: "mongodb", store: newMongoDB},
	}
}

type directory struct{ path string }

func newDirectory(d *backends.Deployment) store { return directory{filepath.Join(d.Dir, d.Place)} }

func (d directory) usage(context.Context) (usage, error) {
	entries, err := os.ReadDir(d.path)
	u := usage{items: int64(len(entries))}
	for _, entry := range entries {
		var stat syscall.Stat_t
		if err := syscall.Lstat(filepath.Join(d.path, entry.Name()), &stat); err != nil {
			return u, err
		}
		u.bytes += stat.Blocks * 512
	}
	return u, err
}

// A redisServer is the first server of a deployment. The server removes keys itself: a short
// token_retention shows whether that keeps up.
type redisServer struct{ addr string }

func newRedis(d *backends.Deployment) store { return redisServer{d.Addrs[0]} }

func (r redisServer) usage(ctx context.Context) (usage, error) {
	client := goredis.NewClient(&goredis.Options{Addr: r.addr})
	defer client.Close()
	keys, err := client.DBSize(ctx).Result()
	if err != nil {
		return usage{}, err
	}
	info := client.InfoMap(ctx, "memory")
	bytes, err := strconv.ParseInt(info.Item("Memory", "used_memory"), 10, 64)
	return usage{keys, bytes}, errors.Join(info.Err(), err)
}

type database struct {
	driver, source string
	query          string // returns the fields of a usage
}

func newAdvisoryLocks(d *backends.Deployment) store {
	return database{"pgx", backends.PostgresURL(d.Access), `SELECT count(*), pg_database_size(current_database()) FROM pg_locks WHERE locktype = 'advisory'`}
}

func (d database) usage(ctx context.Context) (u usage, err error) {
	db, err := sql.Open(d.driver, d.source)
	if err != nil {
		return u, err
	}
	defer db.Close()
	err = db.QueryRowContext(ctx, d.query).Scan(&u.items, &u.bytes)
	return u, err
}

type table struct{ database }

func newPostgresTable(d *backends.Deployment) store {
	return table{database{"pgx", backends.PostgresURL(d.Access), `SELECT count(*), pg_total_relation_size('distlock_records') FROM distlock_records`}}
}

func newMySQLTable(d *backends.Deployment) store {
	return table{database{"mysql", fmt.Sprintf("%s@tcp(%s)/%s", d.User, d.Addrs[0], d.Place),
		`SELECT count(*), (SELECT file_size FROM information_schema.innodb_sys_tablespaces WHERE name LIKE '%/distlock_records') FROM distlock_records`}}
}

func sqlitePath(d *backends.Deployment) string { return filepath.Join(d.Dir, "locks.db") }

func newSQLiteTable(d *backends.Deployment) store {
	return table{database{"sqlite", sqlitePath(d) + "?_pragma=busy_timeout(60000)",
		`SELECT count(*), (SELECT page_count * page_size FROM pragma_page_count, pragma_page_size) FROM distlock_records`}}
}

func (t table) backdate(ctx context.Context) error {
	db, err := sql.Open(t.driver, t.source)
	if err != nil {
		return err
	}
	defer db.Close()
	_, err = db.ExecContext(ctx, fmt.Sprintf(`UPDATE distlock_records SET version = %d WHERE version > %d`, versionAt(2), versionAt(1)))
	return err
}

type collection struct{ url string }

func newMongoDB(d *backends.Deployment) store { return collection{d.URL} }

// use calls f with a new client, so that no client counts towards the process's usage.
func (c collection) use(ctx context.Context, f func(*mongo.Collection) error) error {
	client, err := mongo.Connect(options.Client().ApplyURI(c.url))
	if err != nil {
		return err
	}
	return errors.Join(f(client.Database("test").Collection(mongodb.DefaultCollection)), client.Disconnect(ctx))
}

// usage counts the bytes of the documents before compression, and those of the index.
func (c collection) usage(ctx context.Context) (usage, error) {
	var stats struct {
		Count int64 `bson:"count"`
		Size  int64 `bson:"size"`
		Index int64 `bson:"totalIndexSize"`
	}
	err := c.use(ctx, func(records *mongo.Collection) error {
		return records.Database().RunCommand(ctx, bson.M{"collStats": records.Name()}).Decode(&stats)
	})
	return usage{stats.Count, stats.Size + stats.Index}, err
}

func (c collection) backdate(ctx context.Context) error {
	return c.use(ctx, func(records *mongo.Collection) error {
		_, err := records.UpdateMany(ctx, bson.M{"version": bson.M{"$gt": versionAt(1)}}, bson.M{"$set": bson.M{"version": versionAt(2)}})
		return err
	})
}
