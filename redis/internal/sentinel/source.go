package sentinel

import (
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
	watch      *Watch
	addr       string
	configured bool // by the Config, and not discovered
	client     *goredis.SentinelClient
	conns      wire.ConnGroup
	ctx        context.Context // ends when the sentinel is forgotten, or with Close
	stop       context.CancelFunc

	wake       chan struct{} // of capacity 1: ask now
	subscribed atomic.Bool

	// Only poll uses these.
	lastGood *report   // of the last query that has succeeded, or nil
	listedAt time.Time // when the replicas and the other sentinels were read last

	// These are guarded by watch.mu.
	report     *report   // the latest one, or nil if there is none that counts
	reportedAt time.Time // when it came
	err        error     // of the latest query
	round      uint64    // of the Watch, when the latest query that has ended began
	refusal    error     // the sentinel's reply to SUBSCRIBE, if that was an error
}

// An origin says how the Watch knows of a sentinel.
type origin int

const (
	fromConfig    origin = iota
	fromDiscovery        // another sentinel lists it
)

// startSource begins to follow a sentinel. The caller holds w.mu.
func startSource(w *Watch, addr string, from origin) *source {
	s := &source{watch: w, addr: addr, configured: from == fromConfig, wake: make(chan struct{}, 1)}
	s.ctx, s.stop = context.WithCancel(w.ctx)
	o := w.cfg.Sentinel
	o.Addr = addr
	o.Dialer = s.dial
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
	c, err := s.watch.cfg.Sentinel.Dialer(ctx, network, addr)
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
	for s.ctx.Err() == nil {
		round := s.watch.round.Load()
		ctx, cancel := context.WithTimeout(s.ctx, silenceLimit)
		reply, err := s.query(ctx)
		if err == nil {
			s.addLists(ctx, reply)
			s.lastGood = reply
			retry.Reset()
		}
		cancel()
		s.watch.record(s, round, reply, err)

		pause := pollInterval
		if err != nil && !wire.IsServerError(err) {
			pause = retry.Next() // The sentinel cannot be reached.
		} else if err == nil && !s.subscribed.Load() {
			pause = fastPollInterval // Only polling can notice a failover.
		}
		select {
		case <-time.After(pause):
		case <-s.wake:
		case <-s.ctx.Done():
		}
	}
}

// addLists adds the servers and the other sentinels to a new report. While the master stays the same, the lists
// are copied from the last report, and read again only after listInterval.
func (s *source) addLists(ctx context.Context, reply *report) {
	last := s.lastGood
	if last != nil && last.choice == reply.choice {
		reply.servers = last.servers
		reply.peers = last.peers
		if time.Since(s.listedAt) < listInterval {
			return
		}
	}
	err := s.list(ctx, reply) // The master is known without the lists. Warnings reports the error.
	s.listedAt = time.Now()
	if goredis.IsPermissionError(err) && len(reply.peers) > 0 {
		reply.servers = formerMasters(last, reply) // The user may list the sentinels, but not the replicas.
	}
}

// storeResult stores how a query has ended. A sentinel that cannot be reached keeps its last report for
// reportLifetime. The caller holds s.watch.mu.
func (s *source) storeResult(round uint64, reply *report, err error) {
	s.round = round
	s.err = err
	replied := err == nil || wire.IsServerError(err)
	if replied || time.Since(s.reportedAt) > reportLifetime {
		s.report = reply
		s.reportedAt = time.Now()
	}
}

// query asks for the master. During a failover SENTINEL MASTER has the new epoch with the old
// address, so the address needs a second command. The epoch is read first: if the master
// changes in between, the new one has the old epoch until the next query, and never the reverse.
func (s *source) query(ctx context.Context) (*report, error) {
	state, err := s.client.Master(ctx, s.watch.cfg.Master).Result()
	if err != nil {
		return nil, err
	}
	addr, err := s.client.GetMasterAddrByName(ctx, s.watch.cfg.Master).Result()
	if err != nil {
		return nil, err
	}
	if len(addr) != 2 {
		return nil, fmt.Errorf("the address of a master has two parts, not %d", len(addr))
	}
	epoch, _ := strconv.ParseInt(state["config-epoch"], 10, 64)
	reply := &report{choice: choice{net.JoinHostPort(addr[0], addr[1]), epoch}}
	if address(state) == reply.addr { // Otherwise the run ID is that of the former master.
		reply.runID = state["runid"]
	}
	return reply, nil
}

// list adds the servers and the other sentinels to a reply. A list that cannot be read stays
// as it is.
//
// The sentinel that leads a failover lists the old master as the master until the failover ends,
// and as a replica from then on. SENTINEL MASTER is read before SENTINEL REPLICAS, so one of the
// two has it.
func (s *source) list(ctx context.Context, reply *report) error {
	name := s.watch.cfg.Master
	master, masterErr := s.client.Master(ctx, name).Result()
	replicas, replicasErr := s.client.Replicas(ctx, name).Result()
	if masterErr == nil && replicasErr == nil {
		reply.servers = addresses(append(replicas, master))
	}
	peers, peersErr := s.client.Sentinels(ctx, name).Result()
	if peersErr == nil {
		reply.peers = addresses(peers)
	}
	if masterErr != nil {
		return masterErr
	}
	if replicasErr != nil {
		return replicasErr
	}
	return peersErr
}

// formerMasters returns the masters that a sentinel has named before that reply. They take the
// place of the servers if its user may not list the replicas. It must still list one of its
// peers: otherwise its address may have gone to another deployment.
func formerMasters(last, reply *report) []string {
	if last == nil || !slices.ContainsFunc(reply.peers, func(peer string) bool { return slices.Contains(last.peers, peer) }) {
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

// listen keeps a subscription to the sentinel's failover messages until the source ends, and resubscribes with
// backoff. It tells the Watch whether the sentinel accepts or refuses SUBSCRIBE.
func (s *source) listen() {
	retry := driver.Backoff{Min: 100 * time.Millisecond, Max: 30 * time.Second}
	for s.ctx.Err() == nil {
		sub, err := s.subscribe(s.ctx)
		if err == nil || wire.IsServerError(err) {
			s.watch.recordRefusal(s, err)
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
	if s.watch.ctx.Err() == nil {
		s.watch.recordRefusal(s, nil) // The sentinel is forgotten, and its refusal with it.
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
	pinged := false
	for {
		_, err := sub.ReceiveTimeout(s.ctx, silenceLimit)
		if err == nil {
			pinged = false
			s.askNow()
			continue
		}
		// A quiet connection gets one PING. If it stays quiet after that, it is dead.
		if pinged || !isTimeout(err) || sub.Ping(s.ctx) != nil {
			return
		}
		pinged = true
	}
}

func isTimeout(err error) bool {
	var timeout interface{ Timeout() bool }
	return errors.As(err, &timeout) && timeout.Timeout()
}
