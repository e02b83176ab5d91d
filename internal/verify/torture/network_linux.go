package torture

import (
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// A network leads to one server. Each process has its own link. A fault of the network applies to
// the links that exist when it begins.
type network struct {
	mu     sync.Mutex
	server string // its address
	links  map[*link]bool
}

// A link is the proxy between one process and one server.
type link struct {
	*faultproxy.Proxy
	network *network

	mu     sync.Mutex
	stalls [2]int // for each direction, the number of faults that stall it
}

// connect returns a link that listens on an address of this machine.
func (n *network) connect(ip string) (*link, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	proxy, err := faultproxy.StartOn(ip, n.server)
	if err != nil {
		return nil, err
	}
	w := &link{Proxy: proxy, network: n}
	n.links[w] = true
	return w, nil
}

// Close closes the link.
func (l *link) Close() {
	l.network.mu.Lock()
	delete(l.network.links, l)
	l.network.mu.Unlock()
	l.Proxy.Close()
}

// all returns the links that exist now.
func (n *network) all() []*link {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Collect(maps.Keys(n.links))
}

// cut resets all connections.
func (n *network) cut() error {
	for _, w := range n.all() {
		w.Cut()
	}
	return nil
}

// redirect leads all links, also later ones, to another server, and resets their connections.
func (n *network) redirect(server string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.server = server
	for w := range n.links {
		w.SetTarget(server)
		w.Cut()
	}
}

// slow adds latency for a while.
func (n *network) slow() error {
	all := n.all()
	for _, w := range all {
		w.SetRoundTrip(10 * time.Millisecond)
	}
	time.Sleep(200 * time.Millisecond)
	for _, w := range all {
		w.SetRoundTrip(0)
	}
	return nil
}

// silence delays all traffic for a while.
func (n *network) silence(d time.Duration) error {
	all := n.all()
	for _, w := range all {
		w.stall(faultproxy.Up, faultproxy.Down)
	}
	time.Sleep(d)
	for _, w := range all {
		w.resume(faultproxy.Up, faultproxy.Down)
	}
	return nil
}

// withHook passes the traffic of all links through hook for a while.
func (n *network) withHook(d time.Duration, hook faultproxy.Hook) error {
	all := n.all()
	for _, w := range all {
		w.SetHook(hook)
	}
	time.Sleep(d)
	for _, w := range all {
		w.SetHook(nil)
	}
	return nil
}

// lose drops a quarter of the chunks in one direction for a while, and resets their connections.
func (n *network) lose(way faultproxy.Direction) error {
	return n.withHook(100*time.Millisecond, func(e faultproxy.Event) faultproxy.Action {
		if e.Direction == way && rand.IntN(4) == 0 {
			return faultproxy.Cut
		}
		return faultproxy.Forward
	})
}

// dropPushes makes clients miss a third of the messages that a Redis server pushes, for a while.
// Nothing else is lost, so a waiter has to find its grant by polling.
func (n *network) dropPushes() error {
	return n.withHook(time.Second, func(e faultproxy.Event) faultproxy.Action {
		if e.Direction == faultproxy.Down {
			corruptPushes(e.Data)
		}
		return faultproxy.Forward
	})
}

// corruptPushes corrupts one in three grant and probe messages. Clients ignore messages that they
// do not know.
func corruptPushes(data []byte) {
	for i := 0; i+2 < len(data); i++ {
		if (data[i] == 'G' || data[i] == 'P') && data[i+1] == '|' && (i == 0 || data[i-1] == '\n') && rand.IntN(3) == 0 {
			data[i] = 'X'
		}
	}
}

// stall delays the traffic in these directions, until resume has been called as often.
func (l *link) stall(ways ...faultproxy.Direction) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, d := range ways {
		l.stalls[d]++
		l.Stall(d)
	}
}

func (l *link) resume(ways ...faultproxy.Direction) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, d := range ways {
		if l.stalls[d]--; l.stalls[d] == 0 {
			l.Resume(d)
		}
	}
}
