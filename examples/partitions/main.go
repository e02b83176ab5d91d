// Partitions shows how replicas share work. Three processes share 12 partitions, one of them is
// killed, and the other two take over its partitions.
//
// The locks are files in a temporary directory, so the program needs no server. The three
// processes are copies of it: replica is what they do, and direct starts and kills them.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/file"
)

// dirVariable tells a copy where the locks are.
const dirVariable = "DISTLOCK_PARTITIONS_DIR"

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	var err error
	if dir := os.Getenv(dirVariable); dir != "" {
		go func() { // The input ends when the parent closes it, or dies.
			_, _ = io.Copy(io.Discard, os.Stdin)
			stop()
		}()
		err = replica(ctx, dir)
	} else {
		err = direct(ctx)
	}
	if stop(); err != nil && !errors.Is(err, context.Canceled) {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func shards() (names []string) {
	for i := range 12 {
		names = append(names, fmt.Sprintf("%02d", i))
	}
	return names
}

// replica works on its share of the partitions until ctx ends.
func replica(ctx context.Context, dir string) error {
	locks, err := file.New(dir, nil)
	if err != nil {
		return err
	}
	defer locks.Close()

	return core.NewPartitionGroup(locks, "outbox", shards()).Run(ctx, func(ctx context.Context, _ string) error {
		<-ctx.Done() // A real program works on the partition here, until it must move.
		return nil
	})
}

// direct starts three replicas and kills one. It prints who holds what, before and after.
func direct(ctx context.Context) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "distlock-partitions-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	locks, err := file.New(dir, nil)
	if err != nil {
		return err
	}
	defer locks.Close()

	var replicas []*exec.Cmd
	defer func() {
		for _, cmd := range replicas {
			_ = cmd.Wait() // One was killed, and the others print their errors.
		}
	}()
	ctx, stop := context.WithTimeout(ctx, 2*time.Minute)
	defer stop() // It closes the input of the replicas, which ends them.
	for range 3 {
		cmd := exec.CommandContext(ctx, self)
		cmd.Env = append(os.Environ(), dirVariable+"="+dir)
		cmd.Stderr = os.Stderr
		input, err := cmd.StdinPipe()
		if err != nil {
			return err
		}
		cmd.Cancel = input.Close
		if err := cmd.Start(); err != nil {
			return err
		}
		replicas = append(replicas, cmd)
	}

	group := core.NewPartitionGroup(locks, "outbox", shards()) // Without Run, this process is no member.
	if err := printShares(ctx, group, replicas); err != nil {
		return err
	}
	fmt.Println("replica 3 is killed")
	if err := replicas[2].Process.Kill(); err != nil {
		return err
	}
	return printShares(ctx, group, replicas[:2])
}

// printShares waits until the replicas hold equal shares of all partitions, and prints those.
func printShares(ctx context.Context, group *core.PartitionGroup, replicas []*exec.Cmd) error {
	for ; ; time.Sleep(200 * time.Millisecond) {
		byPID := make(map[int][]string)
		for _, shard := range shards() {
			holder, held, err := group.Holder(ctx, shard)
			if err != nil {
				return err
			}
			if held {
				byPID[holder.Owner.PID] = append(byPID[holder.Owner.PID], shard)
			}
		}
		lacks := func(cmd *exec.Cmd) bool { return len(byPID[cmd.Process.Pid]) < len(shards())/len(replicas) }
		if slices.ContainsFunc(replicas, lacks) {
			continue
		}
		for i, cmd := range replicas {
			fmt.Printf("replica %d holds %s\n", i+1, strings.Join(byPID[cmd.Process.Pid], " "))
		}
		return nil
	}
}
