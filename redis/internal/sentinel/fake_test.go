package sentinel

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	"github.com/redis/go-redis/v9/maintnotifications"
)

func TestMain(m *testing.M) {
	logging.Disable()
	m.Run()
}

// A state is what a fake sentinel reports. All addresses are hosts, with the port 1.
type state struct {
	master          string
	epoch           int
	replicas, peers []string
	down, frozen    bool
	noSubscribe     bool
	noReplicas      bool // SENTINEL REPLICAS is refused
}

// A network has fake sentinels, in virtual time, and a Watch of them.
type network struct {
	*Watch
	t *testing.T

	mu          sync.Mutex
	states      map[string]state
	conns       map[net.Conn]string // to the host
	subscribers map[net.Conn]string
	dials       map[string]int
	moves       int
	refusals    []error
}

// newNetwork returns a network whose Watch is given those hosts.
func newNetwork(t *testing.T, states map[string]state, given ...string) *network {
	n := &network{t: t, states: states, conns: map[net.Conn]string{}, subscribers: map[net.Conn]string{}, dials: map[string]int{}}
	cfg := Config{
		Master: "m",
		Sentinel: goredis.Options{
			Dialer: n.dial, Protocol: 2, DisableIdentity: true, MaxRetries: -1, DialerRetries: 1, ContextTimeoutEnabled: true,
			ReadBufferSize: 4096, WriteBufferSize: 4096,
			MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled, EndpointType: maintnotifications.EndpointTypeNone},
		},
		Dial: func(_ context.Context, _, addr string) (net.Conn, error) {
			ours, theirs := net.Pipe()
			go func() { _, _ = io.WriteString(theirs, addr) }()
			return ours, nil
		},
		Moved:   func() { n.mu.Lock(); n.moves++; n.mu.Unlock() },
		Refused: func(err error) { n.mu.Lock(); n.refusals = append(n.refusals, err); n.mu.Unlock() },
	}
	for _, host := range given {
		cfg.Addrs = append(cfg.Addrs, host+":1")
	}
	n.Watch = New(cfg)
	t.Cleanup(func() {
		_ = n.Close()
		time.Sleep(2 * time.Second) // Only then does the driver notice that it need not redial.
	})
	return n
}

// set changes the state of a sentinel without notifying its subscribers.
func (n *network) set(host string, s state) {
	synctest.Wait() // A query in flight would see a part of each state.
	n.mu.Lock()
	defer n.mu.Unlock()
	n.states[host] = s
	for c, to := range n.conns {
		if to == host && s.down {
			_ = c.Close()
		}
	}
}

// publish makes a sentinel announce a failover to its subscribers.
func (n *network) publish(host string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c, to := range n.subscribers {
		if to == host {
			_, _ = io.WriteString(c, array("message", "+switch-master", "m"))
		}
	}
}

// connect returns a connection of the Watch, which must lead to that host.
func (n *network) connect(want string) net.Conn {
	n.t.Helper()
	c, err := n.Dial(n.t.Context(), "tcp", "")
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { _ = c.Close() })
	addr := make([]byte, 64)
	size, _ := c.Read(addr)
	if got := string(addr[:size]); got != want+":1" {
		n.t.Fatalf("connected to %q, want %s", got, want)
	}
	return c
}

// after lets time pass, and checks how often the master has changed so far.
func (n *network) after(d time.Duration, moves int) {
	n.t.Helper()
	synctest.Sleep(d)
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.moves != moves {
		n.t.Fatalf("the master has changed %d times, want %d", n.moves, moves)
	}
}

// contacts returns how often a sentinel was dialled, and how many connections it has.
func (n *network) contacts(host string) (dials, open int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, to := range n.conns {
		if to == host {
			open++
		}
	}
	return n.dials[host], open
}

func (n *network) dial(_ context.Context, _, addr string) (net.Conn, error) {
	host := strings.TrimSuffix(addr, ":1")
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.dials[host]++; n.states[host].down {
		return nil, &net.OpError{Op: "dial", Err: errors.New("refused")}
	}
	ours, theirs := net.Pipe()
	n.conns[theirs] = host
	go n.serve(host, theirs)
	return ours, nil
}

func (n *network) serve(host string, c net.Conn) {
	defer func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.conns, c)
		delete(n.subscribers, c)
	}()
	for lines := bufio.NewScanner(c); lines.Scan(); {
		count, _ := strconv.Atoi(lines.Text()[1:])
		var words []string
		for ; count > 0 && lines.Scan() && lines.Scan(); count-- {
			words = append(words, lines.Text())
		}
		if reply := n.reply(host, c, strings.Join(words, " ")); reply != "" {
			_, _ = io.WriteString(c, reply)
		}
	}
}

func (n *network) reply(host string, c net.Conn, command string) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch s := n.states[host]; {
	case s.frozen:
		return ""
	case command == "ping":
		return array("pong", "")
	case strings.HasPrefix(command, "subscribe") && s.noSubscribe:
		return "-NOPERM no channels\r\n"
	case strings.HasPrefix(command, "subscribe"):
		n.subscribers[c] = host
		return "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n"
	case s.master == "":
		return "-ERR No such master with that name\r\n"
	case command == "sentinel master m":
		return array("ip", s.master, "port", "1", "config-epoch", strconv.Itoa(s.epoch))
	case command == "sentinel get-master-addr-by-name m":
		return array(s.master, "1")
	case command == "sentinel replicas m" && s.noReplicas:
		return "-NOPERM no such right\r\n"
	case command == "sentinel replicas m":
		return instances(s.replicas)
	case command == "sentinel sentinels m":
		return instances(s.peers)
	}
	return "-ERR unknown command\r\n"
}

func array(words ...string) string {
	reply := fmt.Appendf(nil, "*%d\r\n", len(words))
	for _, w := range words {
		reply = fmt.Appendf(reply, "$%d\r\n%s\r\n", len(w), w)
	}
	return string(reply)
}

func instances(hosts []string) string {
	reply := fmt.Appendf(nil, "*%d\r\n", len(hosts))
	for _, host := range hosts {
		reply = append(reply, array("ip", host, "port", "1")...)
	}
	return string(reply)
}
