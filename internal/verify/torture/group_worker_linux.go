package torture

import (
	"context"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"os"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/internal/verify/history"
)

// runMember makes the process a member of a partition group. It reads each list of partitions from standard
// input, and leaves when that is closed. It writes each state of a history.Term to standard output. Both are JSON.
func (c WorkerConfig) runMember(schemes []lockurl.Scheme) error {
	disableDriverLogs()
	clean := leakCheck()
	p, err := c.Client.open(schemes)
	if err != nil {
		return err
	}
	lists := json.NewDecoder(os.Stdin)
	var list []string
	if err := lists.Decode(&list); err != nil {
		return err
	}
	group := core.NewPartitionGroup(p.Provider, "group", list)
	ctx, leave := context.WithCancel(context.Background())
	defer leave()
	go func() {
		defer leave()
		for lists.Decode(&list) == nil {
			_ = group.SetPartitions(list) // The history shows a list that was not applied.
		}
	}()
	var mu sync.Mutex
	record := func(term history.Term) {
		mu.Lock()
		defer mu.Unlock()
		_ = json.NewEncoder(os.Stdout).Encode(term) // The controller reads until the process ends.
	}
	err = group.Run(ctx, func(ctx context.Context, partition string) error {
		term := history.Term{Member: c.Member, Partition: partition}
		return history.RecordTerm(ctx, term, history.Now, 50*time.Millisecond, record, func() error {
			<-ctx.Done()
			time.Sleep(rand.N(300 * time.Millisecond))
			return nil
		})
	})
	if ctx.Err() == nil {
		return err
	}
	return errors.Join(p.Close(), clean())
}
