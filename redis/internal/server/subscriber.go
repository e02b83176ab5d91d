package server

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A subscriber keeps the one subscription of a provider, to the provider's own
// channel. Messages are hints: each of them may be lost, late or repeated, and a
// poll makes up for it.
type subscriber struct {
	p    *Provider
	ctx  context.Context // ends with close, maybe long after Provider.Close has begun
	quit context.CancelFunc

	mu               sync.Mutex
	started          bool
	closing          bool
	subscribed       bool // the subscription is confirmed
	hadSubscription  bool // there was an earlier one, or an attempt that failed
	refused          bool // but PUBLISH is not permitted
	reportedDegraded bool // the observer knows that waiters poll
	sub              *goredis.PubSub
	timer            *time.Timer // of startIfHeld
	done             chan struct{}

	idleTimer *time.Timer   // of suspendIfIdle, or nil
	needed    bool          // there has been a hold or a wait since that timer last fired
	suspended bool          // the subscription was given back, and run waits for resume
	resume    chan struct{} // ends the suspension

	replaced sync.WaitGroup // subscriptions that are being closed; run waits for them

	sentProbe  int64 // the number of the last probe that was sent
	sentAt     time.Time
	seenProbe  int64 // the greatest that came back
	probeTimer *time.Timer
}

// probeTimeout is how long a probe may take to come back. subscribeAfter is how long a hold must
// last to be worth a subscription. minPause is the shortest pause between two subscriptions, and
// deniedPause the pause after one that was not permitted.
const (
	probeTimeout   = time.Second
	subscribeAfter = 200 * time.Millisecond
	minPause       = 20 * time.Millisecond
	deniedPause    = 30 * time.Second
)

// live reports whether messages arrive.
func (s *subscriber) live() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.subscribed && !s.refused
}

// startIfHeld starts the subscriber once a hold has lasted for subscribeAfter. Shorter holds need
// no messages, however many of them follow each other.
func (s *subscriber) startIfHeld() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.needed = true
	listening := s.started && !s.suspended
	if listening || s.closing || s.timer != nil {
		return
	}
	s.timer = time.AfterFunc(subscribeAfter, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		switch from := s.p.holds.oldest(); {
		case from.IsZero() || s.closing:
			s.timer = nil
		case time.Since(from) < subscribeAfter:
			s.timer.Reset(subscribeAfter - time.Since(from))
		default:
			s.timer = nil
			s.begin()
		}
	})
}

// begin starts or resumes the subscriber. The caller holds s.mu.
func (s *subscriber) begin() {
	s.needed = true
	switch {
	case s.closing:
	case s.suspended:
		s.suspended = false
		driver.Signal(s.resume)
	case !s.started:
		s.started = true
		go s.run()
		if !s.p.Servers.OwnsClient {
			began := time.Now()
			s.idleTimer = time.AfterFunc(idleCheck, func() { s.suspendIfIdle(began) })
		}
	}
}

// idleCheck is the interval of suspendIfIdle. A provider that is busy for longLived keeps its subscription.
const (
	idleCheck = 500 * time.Millisecond
	longLived = time.Minute
)

// suspendIfIdle gives back the first subscription of a provider on the program's client, within two idleChecks
// of the last hold or wait. Some programs make such a provider for each request, and leave it to the garbage
// collector. A provider that needs a second subscription is long-lived and keeps it, so it pays for one SUBSCRIBE.
//
// A hold or wait that begins during this check sets needed, or else resumes the subscriber. Then it is as if the
// connection had been lost: the new subscription polls all queues, and verifies all holds.
func (s *subscriber) suspendIfIdle(began time.Time) {
	inUse := !s.p.holds.isEmpty() || !s.p.queues.isEmpty() // The mutex of the queues comes before s.mu.
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.closing, time.Since(began) > longLived:
	case inUse, s.needed:
		s.needed = inUse
		s.idleTimer.Reset(idleCheck)
	default:
		s.suspended = true
		if s.subscribed { // Otherwise the driver may be connecting, and confirmed drops the subscription.
			s.drop()
		}
	}
}

// start starts the subscriber, and does not wait for it.
func (s *subscriber) start() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.begin()
}

// close stops the subscriber and waits for it.
func (s *subscriber) close() {
	s.mu.Lock()
	s.closing = true
	begun := s.started
	if s.timer != nil {
		s.timer.Stop()
	}
	if s.probeTimer != nil {
		s.probeTimer.Stop()
	}
	if s.idleTimer != nil {
		s.idleTimer.Stop()
	}
	sub := s.sub
	s.mu.Unlock()
	s.quit()
	if sub != nil {
		_ = sub.Close()
	}
	if begun {
		<-s.done
	}
}

// run subscribes again and again until close. The pauses grow while no subscription
// is confirmed, and after some of them the observer is notified. After a subscription
// that was not permitted the pause is long, because the next one is unlikely to be.
func (s *subscriber) run() {
	defer close(s.done)
	defer s.replaced.Wait()
	for pause := minPause; ; {
		sub, err := s.subscribe()
		if sub == nil {
			return
		}
		if err == nil {
			var confirmed bool
			if confirmed, err = s.read(sub); confirmed {
				pause = minPause
			}
		}
		_ = sub.Close()
		s.mu.Lock()
		replaced := s.sub != sub // The observer knows already.
		s.subscribed, s.hadSubscription, s.sub = false, true, nil
		closing := s.closing
		s.mu.Unlock()
		switch {
		case closing, replaced:
		case goredis.IsPermissionError(err):
			s.degraded(s.p.explain.Diagnose(err))
			pause = deniedPause
		case pause > 100*time.Millisecond:
			s.degraded(s.p.explain.Diagnose(err))
		}
		_ = driver.Sleep(s.ctx, pause)
		most := time.Second
		if wire.IsServerError(err) {
			most = deniedPause / 3
		}
		pause = min(2*pause, most)
	}
}

// subscribe returns a new subscription once that is needed, or nil after close. The driver connects in the second
// call, and a silent server blocks it there until it times out. s.mu is not held meanwhile, so
// that live need not wait.
func (s *subscriber) subscribe() (*goredis.PubSub, error) {
	s.mu.Lock()
	for s.suspended && !s.closing {
		s.mu.Unlock()
		select {
		case <-s.resume:
		case <-s.ctx.Done():
		}
		s.mu.Lock()
	}
	if s.closing {
		s.mu.Unlock()
		return nil, nil
	}
	sub := s.p.Servers.Client.Subscribe(s.ctx)
	s.sub = sub
	s.mu.Unlock()
	return sub, sub.Subscribe(s.ctx, s.p.channel(s.p.id))
}

// read handles messages until the subscription must be replaced. It returns the
// reason, and whether the server had confirmed the subscription.
//
// When a connection ends, the driver connects and subscribes again by itself, and
// read lets it try once. After an error that the server replied, the driver does
// neither, and would wait for messages for ever.
func (s *subscriber) read(sub *goredis.PubSub) (confirmed bool, err error) {
	limit := time.AfterFunc(s.p.Servers.CallTimeout(), func() { s.confirmTimeout(sub) })
	defer limit.Stop()
	for mayReconnect := false; ; {
		// Receive has no timeout and no context here: only Close ends it.
		msg, err := sub.Receive(context.Background())
		switch msg := msg.(type) {
		case *goredis.Subscription:
			if msg.Kind == "subscribe" {
				limit.Stop()
				s.confirmed(sub)
				confirmed, mayReconnect = true, true
			}
		case *goredis.Message:
			s.handleMessage(msg.Payload)
		}
		if err == nil {
			continue
		}
		s.mu.Lock()
		s.subscribed = false
		replaced := s.closing || s.sub != sub
		s.mu.Unlock()
		if replaced || !mayReconnect || wire.IsServerError(err) {
			return confirmed, err
		}
		mayReconnect = false
		limit.Reset(s.p.Servers.CallTimeout())
		if driver.Sleep(s.ctx, minPause) != nil {
			return confirmed, err
		}
	}
}

// confirmTimeout replaces a subscription that the server does not confirm. The request
// or its reply is lost, and nothing else would notice that.
func (s *subscriber) confirmTimeout(sub *goredis.PubSub) {
	s.mu.Lock()
	current := s.sub == sub && !s.subscribed && !s.closing
	if current {
		s.sub = nil
	}
	s.mu.Unlock()
	if current {
		s.degraded(s.p.explain.Diagnose(errors.New("no reply to SUBSCRIBE")))
		_ = sub.Close()
	}
}

// confirmed records that messages arrive from now on. Earlier messages are lost, so every queue
// polls. If the server was unreachable before, it may have restarted and forgotten holds.
func (s *subscriber) confirmed(sub *goredis.PubSub) {
	s.mu.Lock()
	if s.sub == sub && s.suspended {
		s.drop()
	}
	if s.sub != sub {
		s.mu.Unlock()
		return // It is being replaced.
	}
	s.subscribed = true
	again := s.hadSubscription
	s.hadSubscription = true
	recovered := s.reportedDegraded && !s.refused
	s.reportedDegraded = s.reportedDegraded && !recovered
	s.mu.Unlock()
	if recovered {
		s.p.engine.Observe(context.Background(), core.Event{Type: core.EventRecovered})
	}
	s.p.queues.resync()
	if again {
		s.p.background.Go(s.p.verifyHolds)
	}
}

// degraded records that no messages arrive, and reports that to the observer once.
func (s *subscriber) degraded(err error) {
	s.mu.Lock()
	first := !s.reportedDegraded
	s.reportedDegraded = true
	s.mu.Unlock()
	if first {
		s.p.engine.Observe(context.Background(), core.Event{Type: core.EventDegraded, Err: err})
	}
	s.p.queues.resync()
}

// handleMessage handles one message: G for a grant, L for a hold that was broken, N for a
// queue on which a script must continue its work, P for a probe. It ignores any other
// message, which is from another version or forged.
func (s *subscriber) handleMessage(payload string) {
	f := strings.SplitN(payload, "|", 6)
	if len(f) < 2 {
		return
	}
	seq, err := strconv.ParseUint(f[1], 36, 64)
	switch {
	case f[0] == "P":
		n, _ := strconv.ParseInt(f[1], 10, 64)
		s.mu.Lock()
		s.seenProbe = max(s.seenProbe, n)
		s.mu.Unlock()
	case err != nil:
	case f[0] == "L":
		if h := s.p.holds.find(seq); h != nil {
			h.markLost(errBroken)
		}
	case f[0] == "N":
		s.p.queues.pollNow(seq)
	case f[0] == "G" && len(f) == 6:
		fence, err := strconv.ParseUint(f[2], 10, 64)
		ms, err2 := strconv.ParseInt(f[3], 10, 64)
		duration, err3 := strconv.ParseInt(f[4], 10, 64)
		if errors.Join(err, err2, err3) == nil && duration > 0 && duration <= MaxDuration.Milliseconds() {
			s.p.queues.handleGrantMessage(seq, fence, ms, duration, f[5])
		}
	}
}

// nextProbe returns the number that a poll must send to our own channel, or "" if no
// probe is due. The driver pings a silent connection, but does not look for the
// reply: only a message that came all the way proves that messages arrive.
func (s *subscriber) nextProbe() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.subscribed || s.sentProbe > s.seenProbe && time.Since(s.sentAt) < probeTimeout {
		return ""
	}
	s.sentProbe++
	s.sentAt = time.Now()
	return strconv.FormatInt(s.sentProbe, 10)
}

// handleProbeResult handles what the server says of the probe: the number of its receivers, or
// -1 if none was sent, or -2 if PUBLISH is not permitted.
func (s *subscriber) handleProbeResult(receivers int64) {
	s.mu.Lock()
	sub, n := s.sub, s.sentProbe
	if receivers >= 0 && s.refused {
		s.refused, s.reportedDegraded = false, false
		defer s.p.engine.Observe(context.Background(), core.Event{Type: core.EventRecovered})
	}
	switch {
	case receivers == -1 || s.closing: // No probe was sent.
	case receivers == -2:
		s.refused = true
		s.mu.Unlock()
		s.degraded(s.p.explain(NoPermission, "grant publish and the channels that the package documentation lists (see ACL)", errors.New("PUBLISH is refused")))
		return
	case receivers == 0 && !s.p.Servers.Clustered():
		// After a failover the subscription may have stayed with the old master. The old master
		// forwards messages, but the new one does not count us as a subscriber.
		s.mu.Unlock()
		s.replace(sub, errors.New("the server that replies has no subscription of ours"))
		return
	default:
		if s.probeTimer != nil {
			s.probeTimer.Stop()
		}
		s.probeTimer = time.AfterFunc(probeTimeout, func() { s.checkProbe(sub, n) })
	}
	s.mu.Unlock()
}

// checkProbe replaces the subscription if the probe has not come back by now.
func (s *subscriber) checkProbe(sub *goredis.PubSub, n int64) {
	s.mu.Lock()
	arrived := s.seenProbe >= n
	s.mu.Unlock()
	if !arrived {
		s.replace(sub, errors.New("a message to ourselves did not arrive"))
	}
}

// replace closes a subscription that cannot be trusted; run makes a new one when that
// is done. While the driver connects, closing blocks, so it has a goroutine of its
// own: if polls waited for it, the server would forget the waiters.
func (s *subscriber) replace(sub *goredis.PubSub, why error) {
	s.mu.Lock()
	current := sub != nil && s.sub == sub && !s.closing
	if current {
		s.drop()
	}
	s.mu.Unlock()
	if current {
		s.p.engine.Observe(context.Background(), core.Event{Type: core.EventProbeFailed, Err: why})
	}
}

// drop closes the current subscription in the background. The caller holds s.mu.
func (s *subscriber) drop() {
	sub := s.sub
	s.sub = nil
	s.subscribed = false
	s.seenProbe = s.sentProbe
	s.replaced.Go(func() { _ = sub.Close() })
}
