// Redis shows the features of the Redis backend:
//
//   - The provider uses the program's existing client.
//   - A Lock and a key set by SET NX exclude each other.
//   - The server notifies a holder whose lock is broken.
//   - One script checks the fencing token and writes the data.
//   - RedLock holds a lock on a majority of independent servers.
//
// The first argument is the URL of a server. Any further arguments are the servers of the RedLock.
//
//	go run ./examples/redis redis://localhost
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/redis"
)

func main() {
	if len(os.Args) < 2 {
		fmt.Fprintln(os.Stderr, "usage: redis redis://user:password@host [URL URL URL]")
		os.Exit(2)
	}
	if err := run(context.Background(), os.Args[1], os.Args[2:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context, url string, several []string) error {
	o, err := goredis.ParseURL(url)
	if err != nil {
		return err
	}
	client := goredis.NewClient(o)
	defer client.Close()
	p, err := redis.New(client, &redis.Options{HashTag: account})
	if err != nil {
		return err
	}
	defer p.Close()
	report, err := p.Check(ctx)
	if err != nil {
		return err
	}
	for _, warning := range report.Warnings { // What makes locks unsafe or slow, and how to fix it.
		fmt.Fprintln(os.Stderr, "warning:", warning)
	}
	for _, show := range []func(context.Context, *goredis.Client, *redis.Provider) error{setNX, broken, fenced} {
		if err := show(ctx, client, p); err != nil {
			return err
		}
	}
	if len(several) > 0 {
		return majority(ctx, several)
	}
	return nil
}

// account returns the hash tag, which puts an account's lock and data into one hash slot.
func account(name string) string {
	tag, _, _ := strings.Cut(name, "/")
	return tag
}

// setNX simulates a program that locks with SET NX.
func setNX(ctx context.Context, client *goredis.Client, p *redis.Provider) error {
	const key = "distlock:{example redis}{example redis/job}"
	l := p.NewLock("example redis/job")
	if err := client.SetNX(ctx, key, "another program", 10*time.Second).Err(); err != nil {
		return err
	}
	_, err := l.TryAcquire(ctx)
	fmt.Println("held by SET NX keeps us out:", errors.Is(err, distlock.ErrNotAcquired))
	if err := client.Del(ctx, key).Err(); err != nil {
		return err
	}
	return distlock.Do(ctx, l, func(ctx context.Context) error {
		free, err := client.SetNX(ctx, key, "another program", 10*time.Second).Result()
		fmt.Println("held by us keeps SET NX out:", !free)
		return err
	})
}

// broken breaks a lock as an operator would. Its holder is notified long before the lease
// ends or is renewed.
func broken(ctx context.Context, _ *goredis.Client, p *redis.Provider) error {
	h, err := p.NewLock("example redis/report").Acquire(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = h.Release(ctx) }()
	if _, err := p.Break(ctx, distlock.KindLock, "example redis/report"); err != nil {
		return err
	}
	<-h.Done()
	fmt.Println("the holder was told of the break:", errors.Is(h.Err(), distlock.ErrLost))
	return nil
}

// write stores the data, unless a later holder has already written.
var write = goredis.NewScript(`
if tonumber(ARGV[1]) < tonumber(redis.call('HGET', KEYS[1], 'token') or 0) then return 0 end
return redis.call('HSET', KEYS[1], 'token', ARGV[1], 'balance', ARGV[2])`)

// fenced lets two holders write, and then the first once more.
func fenced(ctx context.Context, client *goredis.Client, p *redis.Provider) error {
	const data = "{example redis}balance"
	defer client.Del(ctx, data)
	var tokens []uint64
	for range 2 {
		h, err := p.NewLock("example redis/account").Acquire(ctx)
		if err != nil {
			return err
		}
		tokens = append(tokens, h.Token())
		if err := h.Release(ctx); err != nil {
			return err
		}
	}
	for i, token := range []uint64{tokens[0], tokens[1], tokens[0]} {
		if err := write.Run(ctx, client, []string{data}, token, 100+i).Err(); err != nil {
			return err
		}
	}
	balance, err := client.HGet(ctx, data, "balance").Result()
	fmt.Println("the late write was refused:", balance == "101")
	return err
}

// majority takes a lock on more than half of several servers.
func majority(ctx context.Context, servers []string) error {
	p, err := redis.OpenRedLock(servers, &redis.Options{Namespace: "example", Lease: 3 * time.Second})
	if err != nil {
		return err
	}
	defer p.Close()
	report, err := p.Check(ctx)
	if err != nil {
		return err
	}
	// New servers start to vote after one lease, unless Bootstrap is called. So the
	// first acquire may wait that long.
	return distlock.Do(ctx, p.NewLock("example redis"), func(context.Context) error {
		fmt.Println("held on a majority of the servers, while", report.Facts["servers"])
		return nil
	})
}
