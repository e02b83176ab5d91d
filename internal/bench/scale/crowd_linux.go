package scale

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/distlock/distlock-go/distlock"
)

// A crowd shares one semaphore. Its processes take a permit again and again, while distant holders keep theirs.
const (
	crowdName        = "crowd"
	crowdPermits     = 20
	crowdHold        = 200 * time.Millisecond // on average
	distantHolders   = 4
	distantRoundTrip = 100 * time.Millisecond
)

// A Crowd is the outcome of many processes on one name.
type Crowd struct {
	Processes int // without the distant holders
	Holds     int // that these processes had
	Lost      int // holds, including the distant ones
	Elapsed   time.Duration
}

// crowd measures that many processes on one name.
func (m *measurement) crowd(ctx context.Context, processes int) error {
	var workers workerSet
	defer workers.stop()
	for len(workers) < processes { // Starting all at once would overload the machine.
		if err := workers.grow(ctx, m.url, min(len(workers)+20, processes)); err != nil {
			return err
		}
	}
	distant, err := m.servers.Distant(distantRoundTrip)
	if err != nil {
		return err
	}
	var kept []distlock.Handle
	for range distantHolders {
		p, err := openAndConnect(ctx, distant.URL, nil)
		if err != nil {
			return err
		}
		defer p.Close() //nolint:gocritic // The holders stay until the measurement ends.
		h, err := p.NewSemaphore(crowdName, crowdPermits).Acquire(ctx)
		if err != nil {
			return err
		}
		distlock.Keep(h)
		kept = append(kept, h)
	}
	r, err := workers.do(task{Crowd: true, End: time.Now().Add(m.Crowded)})
	if err != nil {
		return err
	}
	c := Crowd{Processes: processes, Holds: r.Pairs, Lost: r.Lost, Elapsed: m.Crowded}
	for _, h := range kept {
		if h.Err() != nil {
			c.Lost++
		}
	}
	m.result.Crowds = append(m.result.Crowds, c)
	return nil
}

// joinCrowd is a worker's part in a crowd. It returns the number of its holds, and of those that it lost.
func joinCrowd(ctx context.Context, p distlock.Provider, end time.Time) (holds, lost int, _ error) {
	busy, stop := context.WithCancel(ctx) // A deadline would make the last acquires hurry.
	defer stop()
	defer time.AfterFunc(time.Until(end), stop).Stop()
	permits := p.NewSemaphore(crowdName, crowdPermits)
	for {
		h, err := permits.Acquire(busy)
		if errors.Is(err, context.Canceled) {
			return holds, lost, nil
		} else if err != nil {
			return holds, lost, err
		}
		holds++
		sleep(busy, crowdHold/2+rand.N(crowdHold))
		// A release that only takes too long goes on in the background, and shows as fewer holds.
		if errors.Is(h.Release(ctx), distlock.ErrLost) {
			lost++
		}
	}
}
