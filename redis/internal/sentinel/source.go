package sentinel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

const (
	pollInterval     = time.Second            // with a subscription, which reports only failovers
	fastPollInterval = 100 * time.Millisecond // without one
	listInterval     = 5 * time.Second        // for the replicas and the other sentinels, while the master stays
	silenceLimit     = 10 * time.Second       // of a query, and of a subscription until it gets a ping
)

// A source is one sentinel. One goroutine polls it, so its replies are in order. Another one
// subscribes to it, and only makes the first one ask sooner.
type source struct {
	w          *Watch
	addr       string
	configured bool // by the Config, and not discovered
	client     *goredis.SentinelClient
	conns      wire.ConnGroup
	ctx        context.Context // ends when the sentinel is forgotten, or with Close
	stop       context.CancelFunc

	wake       chan struct{} // of capacity 1: ask now
	subscribed atomic.Bool

	// These are guarded by w.mu.
	report     *report   // the latest one, or nil if there is none that counts
	reportedAt time.Time // when it came
	err        error     // of the latest query
	round      uint64    // of the Watch, when the latest query that has ended began
	refusal    error     // the sentinel's reply to SUBSCRIBE, if that was an error
}

// startSource begins to follow a sentinel. The caller holds w.mu.
func startSource(w *Watch, addr string, given bool) *source {
	s := &source{w: w, addr: addr, configured: given, wake: make(chan struct{}, 1)}
	s.ctx, s.stop = context.WithCancel(w.ctx)
	o := w.cfg.Sentinel
	o.Addr, o.Dialer = addr, s.dial
	s.client = goredis.NewSentinelClient(&o)
	w.work.Go(s.poll)
	w.work.Go(s.listen)
	w.work.Go(func() {
		<-s.ctx.Done()
		s.conns.Close()
		_ = s.client.Close()
	})
	return s
}

// dial connects to the sentinel. Neither the attempt nor the connection outlasts the source.
func (s *source) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)()
	c, err := s.w.cfg.Sentinel.Dialer(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return s.conns.Add(c)
}

// askNow makes poll begin a query, after the one in flight if there is one.
func (s *source) askNow() { driver.Signal(s.wake) }

// poll asks the sentinel for the master until the source ends.
func (s *source) poll() {
	retry := driver.Backoff{Min: fastPollInterval, Max: 5 * time.Second}
	var last *report
	var listed time.Time
	for s.ctx.Err() == nil {
		round := s.w.round.Load()
		ctx, cancel := context.WithTimeout(s.ctx, silenceLimit)
		a, err := s.query(ctx)
		if err == nil {
			same := last != nil && last.choice == a.choice
			if same {
				a.servers, a.peers = last.servers, last.peers
			}
			if !same || time.Since(listed) >= listInterval {
				listErr := s.list(ctx, a) // The master is known without the lists. Warnings reports the error.
				listed = time.Now()
				if goredis.IsPermissionError(listErr) && len(a.peers) > 0 {
					a.servers = formerMasters(last, a)
				}
			}
			last = a
			retry.Reset()
		}
		cancel()
		s.w.record(s, round, a, err)

		pause := fastPollInterval
		switch {
		case err != nil && !wire.IsServerError(err):
			pause = retry.Next()
		case err != nil || s.subscribed.Load():
			pause = pollInterval
		}
		select {
		case <-time.After(pause):
		case <-s.wake:
		case <-s.ctx.Done():
		}
	}
}

// query asks for the master. During a failover SENTINEL MASTER has the new epoch with the old
// address, so the address needs a second command. The epoch is read first: if the master
// changes in between, the new one has the old epoch until the next query, and never the reverse.
func (s *source) query(ctx context.Context) (*report, error) {
	state, err := s.client.Master(ctx, s.w.cfg.Master).Result()
	if err != nil {
		return nil, err
	}
	addr, err := s.client.GetMasterAddrByName(ctx, s.w.cfg.Master).Result()
	if err != nil {
		return nil, err
	}
	if len(addr) != 2 {
		return nil, fmt.Errorf("the address of a master has two parts, not %d", len(addr))
	}
	epoch, _ := strconv.ParseInt(state["config-epoch"], 10, 64)
	a := &report{choice: choice{net.JoinHostPort(addr[0], addr[1]), epoch}}
	if address(state) == a.addr {
		a.runID = state["runid"]
	}
	return a, nil
}

// list adds the servers and the other sentinels to a reply. A list that cannot be read stays
// as it is.
//
// The sentinel that leads a failover lists the old master as the master until the failover ends,
// and as a replica from then on. SENTINEL MASTER is read before SENTINEL REPLICAS, so one of the
// two has it.
func (s *source) list(ctx context.Context, a *report) error {
	name := s.w.cfg.Master
	master, masterErr := s.client.Master(ctx, name).Result()
	replicas, replicasErr := s.client.Replicas(ctx, name).Result()
	if masterErr == nil && replicasErr == nil {
		a.servers = addresses(append(replicas, master))
	}
	peers, peersErr := s.client.Sentinels(ctx, name).Result()
	if peersErr == nil {
		a.peers = addresses(peers)
	}
	return cmp.Or(masterErr, replicasErr, peersErr)
}

// formerMasters returns the masters that a sentinel has named before its reply a. They take the
// place of the servers if its user may not list the replicas. It must still list one of its
// peers: otherwise its address may have gone to another deployment.
func formerMasters(last, a *report) []string {
	if last == nil || !slices.ContainsFunc(a.peers, func(peer string) bool { return slices.Contains(last.peers, peer) }) {
		return nil
	}
	if slices.Contains(last.servers, last.addr) {
		return last.servers
	}
	return append(slices.Clone(last.servers), last.addr)
}

func address(instance map[string]string) string {
	return net.JoinHostPort(instance["ip"], instance["port"])
}

// addresses skips port 0, by which older sentinels mark a peer whose address another one has taken.
func addresses(instances []map[string]string) (all []string) {
	for _, in := range instances {
		if in["ip"] != "" && in["port"] != "" && in["port"] != "0" {
			all = append(all, address(in))
		}
	}
	return all
}

// listen subscribes again and again until the source ends.
func (s *source) listen() {
	retry := driver.Backoff{Min: 100 * time.Millisecond, Max: 30 * time.Second}
	for s.ctx.Err() == nil {
		sub, err := s.subscribe(s.ctx)
		if err == nil || wire.IsServerError(err) {
			s.w.recordRefusal(s, err)
		}
		if err == nil {
			since := time.Now()
			s.receive(sub)
			if time.Since(since) > time.Second { // A sentinel that drops each subscription gets longer pauses.
				retry.Reset()
			}
		}
		_ = driver.Sleep(s.ctx, retry.Next())
	}
	if s.w.ctx.Err() == nil {
		s.w.recordRefusal(s, nil) // The sentinel is forgotten, and its refusal with it.
	}
}

// subscribe returns a subscription to failovers that the sentinel has confirmed.
func (s *source) subscribe(ctx context.Context) (*goredis.PubSub, error) {
	sub := s.client.Subscribe(ctx)
	err := sub.Subscribe(ctx, "+promoted-slave", "+switch-master")
	if err == nil {
		_, err = sub.ReceiveTimeout(ctx, silenceLimit)
	}
	if err != nil {
		_ = sub.Close()
		return nil, err
	}
	return sub, nil
}

// receive triggers a query at each message, and whenever messages may have been missed. It
// returns when the subscription has ended.
func (s *source) receive(sub *goredis.PubSub) {
	s.subscribed.Store(true)
	defer func() {
		s.subscribed.Store(false)
		s.askNow()
		_ = sub.Close()
	}()
	s.askNow()
	for pinged := false; ; {
		_, err := sub.ReceiveTimeout(s.ctx, silenceLimit)
		var late interface{ Timeout() bool }
		switch {
		case err == nil:
			pinged = false
			s.askNow()
		case !pinged && errors.As(err, &late) && late.Timeout() && sub.Ping(s.ctx) == nil:
			pinged = true
		default:
			return
		}
	}
}
