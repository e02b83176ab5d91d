package core_test

import (
	"context"
	"fmt"

	"github.com/distlock/distlock-go/core"
)

// Each replica runs the same code, and gets its share of the shards. This one is alone, and gets all.
func ExampleNewPartitionGroup() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	p := provider()
	defer p.Close()

	shards := []string{"eu", "us"}
	started := make(chan string)
	go func() { // A real program stops at a signal.
		for range shards {
			fmt.Println("sending the outbox of", <-started)
		}
		stop()
	}()
	err := core.NewPartitionGroup(p, "outbox", shards).Run(ctx, func(ctx context.Context, shard string) error {
		started <- shard
		<-ctx.Done() // Work until the shard moves, or the program stops.
		return nil
	})
	fmt.Println(err)
	// Unordered output:
	// sending the outbox of eu
	// sending the outbox of us
	// context canceled
}
