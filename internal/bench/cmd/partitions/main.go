//go:build unix

// Partitions measures how a core.PartitionGroup follows changes, on servers that it starts.
//
//	go run -tags=alldrivers ./internal/bench/cmd/partitions -backend redis -size 64/3
//
// The members are providers of this process, with default options. Each reaches the servers through proxies of its
// own, which count its round trips and connections, and which are closed for a crash. The program prints a row of a
// table for each backend and size. An event's cell has the time until all partitions run in even shares, and the
// number of functions that have started. It fails if package history finds a violation.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9/logging"

	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/verify/history"
)

const header = `| backend | partitions / members | start | join | exit | crash | rollout | its longest gap | round trips a second | connections |
|---|---|---|---|---|---|---|---|---|---|`

// crashColumn is the position of "crash" in the header.
const crashColumn = 5

// rolloutSteps is the most steps of a rolling deployment. Each starts a quarter of the new members, as Kubernetes
// does by default, and then stops as many old ones.
const rolloutSteps = 4

// rolloutPause is the time that a new replica needs to start, and then to become ready.
const rolloutPause = 3 * time.Second

func main() {
	list := flag.String("backend", "", "a list of "+backends.Names(backends.All(), backendName)+" (default all)")
	sizes := flag.String("size", "", "a list of `partitions/members` (default 64/3 and 64/10, and 1000/50 on redis, postgres and etcd)")
	flag.Parse()
	logging.Disable() // go-redis would log the crash.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, *list, strings.Fields(*sizes))
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "partitions:", err)
		os.Exit(1)
	}
}

func backendName(b backends.Backend) string { return b.Name }

// run goes on after a backend has failed.
func run(ctx context.Context, list string, chosen []string) error {
	selected, err := backends.Select(backends.All(), backendName, list)
	if err != nil {
		return err
	}
	fmt.Println(header)
	var errs []error
	for _, b := range selected {
		sizes := []string{"64/3", "64/10"}
		if len(chosen) > 0 {
			sizes = chosen
		} else if slices.Contains([]string{"redis", "postgres", "etcd"}, b.Name) {
			sizes = append(sizes, "1000/50")
		}
		for _, size := range sizes {
			if err := measure(ctx, b, size); err != nil {
				errs = append(errs, fmt.Errorf("%s, %s: %w", b.Name, size, err))
			}
		}
	}
	return errors.Join(errs...)
}

// measure prints one row.
func measure(ctx context.Context, b backends.Backend, size string) (err error) {
	var partitions, members int
	if _, err := fmt.Sscanf(size, "%d/%d", &partitions, &members); err != nil || partitions < 1 || members < 2 {
		return errors.New("a size is partitions/members, with at least one partition and two members")
	}
	servers, err := b.Start(ctx, backends.Config{Connections: 100 + 8*members})
	if err != nil {
		return err
	}
	f := newFleet(servers, partitions)
	defer func() { err = errors.Join(err, f.close(), history.CheckGroup(f.terms.Terms(), nil), servers.Close()) }()
	if err := f.awaitServers(ctx); err != nil {
		return err
	}
	row := []string{b.Title, size}
	var cost []string
	var began int64 // of the last event
	for _, event := range []func() error{
		func() error { return f.join(ctx, members) },
		func() error { return f.join(ctx, 1) },
		func() error {
			f.leave(1)
			return nil
		},
		f.crash,
		func() error { return rollOut(ctx, f, members) },
	} {
		began = f.now()
		cell, err := f.follow(ctx, event)
		if err != nil {
			return fmt.Errorf("after %q: %w", row, err)
		}
		if row = append(row, cell); cost == nil {
			cost = f.costAtRest()
		}
	}
	if b.BypassesProxies { // The proxies have counted nothing, and the crash was an orderly Close.
		row[crashColumn] = "–"
		cost = []string{"–", "–"}
	}
	row = append(row, fmt.Sprintf("%.1f s", f.longestGap(began).Seconds()))
	fmt.Println("|", strings.Join(append(row, cost...), " | "), "|")
	return nil
}

// rollOut replaces all members.
func rollOut(ctx context.Context, f *fleet, members int) error {
	old := len(f.members)
	step := (members + rolloutSteps - 1) / rolloutSteps
	for ; members > 0; members -= step {
		time.Sleep(rolloutPause)
		if err := f.join(ctx, min(step, members)); err != nil {
			return err
		}
		time.Sleep(rolloutPause)
		stay := max(members-step, 0)
		f.leave(old - stay)
		old = stay
	}
	return nil
}
