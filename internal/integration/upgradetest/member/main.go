// Member shares 24 partitions, on the backend whose URL is its first argument, until its standard input is closed. It
// prints the steps "enter" and "leave" of each function, as the program worker does. If the second argument is
// "broken", each function fails instead, and if it is "slow", after a second. The tests
// build it from a released commit too.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/distlock/distlock-go/distlock"
)

func main() {
	if err := run(os.Args[1], os.Args[2]); !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
}

func run(url, health string) error {
	ctx, leave := context.WithCancel(context.Background())
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		leave()
	}()
	locks, err := distlock.Open(ctx, url)
	if err != nil {
		return err
	}
	defer locks.Close()
	var partitions []string
	for i := range 24 {
		partitions = append(partitions, strconv.Itoa(i))
	}
	return distlock.NewPartitionGroup(locks, "outbox", partitions).Run(ctx, func(ctx context.Context, partition string) error {
		fmt.Println(os.Getpid(), partition, "enter", distlock.Leading(ctx).Token())
		defer fmt.Println(os.Getpid(), partition, "leave", 0)
		if health == "slow" {
			time.Sleep(time.Second)
		}
		if health != "healthy" {
			return errors.New("a planned failure")
		}
		<-ctx.Done()
		return nil
	})
}
