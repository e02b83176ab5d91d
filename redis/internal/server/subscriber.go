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
	provider *Provider
	ctx      context.Context // ends with close, maybe long after Provider.Close has begun
	quit     context.CancelFunc

	mu               sync.Mutex
	started          bool            // the goroutine of run has been started
	closing          bool            // close has been called
	subscribed       bool            // the server has confirmed the subscription
	hadSubscription  bool            // there was an earlier subscription, or an attempt that failed
	publishDenied    bool            // the ACL does not permit PUBLISH, so the subscription cannot be relied on
	reportedDegraded bool            // the observer knows that waiters poll
	sub              *goredis.PubSub // the current subscription, or nil
	startTimer       *time.Timer     // subscribes once a hold has lasted long enough; nil if not running
	done             chan struct{}   // closed when run returns

	idleTimer      *time.Timer   // checks whether the subscription is still in use, or nil
	usedSinceCheck bool          // there has been a hold or a wait since idleTimer last fired
	suspended      bool          // the subscription was closed because it was idle
	resume         chan struct{} // ends the suspension

	replaced sync.WaitGroup // subscriptions that are being closed; run waits for them

	// A probe is a numbered message to ourselves, which tests the subscription.
	sentProbe  int64       // the number of the last probe that was sent
	sentAt     time.Time   // when that probe was sent
	seenProbe  int64       // the greatest number that came back
	probeTimer *time.Timer // fires when the last probe is overdue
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
	return s.subscribed && !s.publishDenied
}

// startIfHeld starts the subscriber once a hold has lasted for subscribeAfter. Shorter holds need
// no messages, however many of them follow each other.
func (s *subscriber) startIfHeld() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.usedSinceCheck = true
	listening := s.started && !s.suspended
	if listening || s.closing || s.startTimer != nil {
		return
	}
	s.startTimer = time.AfterFunc(subscribeAfter, s.onStartTimer)
}

// onStartTimer starts the subscriber if the oldest hold has lasted for subscribeAfter. If that hold is younger, the
// timer is set again.
func (s *subscriber) onStartTimer() {
	s.mu.Lock()
	defer s.mu.Unlock()
	heldSince := s.provider.holds.oldest()
	nothingHeld := heldSince.IsZero()
	if nothingHeld || s.closing {
		s.startTimer = nil
		return
	}
	if time.Since(heldSince) < subscribeAfter {
		s.startTimer.Reset(subscribeAfter - time.Since(heldSince))
		return
	}
	s.startTimer = nil
	s.begin()
}

// begin starts or resumes the subscriber. The caller holds s.mu.
func (s *subscriber) begin() {
	s.usedSinceCheck = true
	if s.closing {
		return
	}
	if s.suspended {
		s.suspended = false
		driver.Signal(s.resume)
		return
	}
	if s.started {
		return
	}
	s.started = true
	go s.run()
	if !s.provider.Servers.OwnsClient {
		// The subscription takes a connection of the application's client, so give it back if it becomes idle.
		began := time.Now()
		s.idleTimer = time.AfterFunc(idleCheck, func() { s.suspendIfIdle(began) })
	}
}

// idleCheck is the interval of suspendIfIdle. A provider that is busy for longLived keeps its subscription.
const (
	idleCheck = 500 * time.Millisecond
	longLived = time.Minute
)

// suspendIfIdle runs every idleCheck, and closes the subscription after a whole interval without a hold or a wait.
// Some programs make a provider on their own client for each request, and leave it to the garbage collector; each
// would keep a connection. The checks end with the first suspension, or longLived after began. So a long-lived
// provider pays for at most one more SUBSCRIBE.
//
// A hold or wait that begins during this check either prevents the suspension, or resumes the subscriber. Then it is
// as if the connection had been lost: the new subscription polls all queues, and verifies all holds.
func (s *subscriber) suspendIfIdle(began time.Time) {
	inUse := !s.provider.holds.isEmpty() || !s.provider.queues.isEmpty() // Lock order: the queues before s.mu.
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closing || time.Since(began) > longLived {
		return
	}
	if inUse || s.usedSinceCheck {
		s.usedSinceCheck = inUse // What is in use now counts for the next interval too.
		s.idleTimer.Reset(idleCheck)
		return
	}
	s.suspended = true
	if s.subscribed { // A subscription that is still connecting is dropped when the server confirms it.
		s.drop()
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
	if s.startTimer != nil {
		s.startTimer.Stop()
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

// run keeps the provider subscribed until close. It replaces each subscription that ends, with an exponential
// backoff, and tells the observer if the failures last.
func (s *subscriber) run() {
	defer close(s.done)
	defer s.replaced.Wait()
	pause := minPause
	for {
		sub, err := s.subscribe()
		if sub == nil { // The subscriber is closed.
			return
		}
		confirmed := false
		if err == nil {
			confirmed, err = s.read(sub)
		}
		if confirmed {
			pause = minPause
		}

		if endedByUs := s.discard(sub); !endedByUs {
			denied := goredis.IsPermissionError(err)
			failsRepeatedly := pause > 100*time.Millisecond // The pause has doubled three times since minPause.
			if denied || failsRepeatedly {
				s.reportDegraded(s.provider.explain.Diagnose(err))
			}
			if denied {
				pause = deniedPause // The ACL is unlikely to change soon.
			}
		}
		_ = driver.Sleep(s.ctx, pause)
		pause = min(2*pause, maxPauseAfter(err))
	}
}

// discard closes and forgets a subscription that has ended. It reports whether the provider itself has closed or
// replaced the subscription, in which case there is nothing new to tell the observer.
func (s *subscriber) discard(sub *goredis.PubSub) (endedByUs bool) {
	_ = sub.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	endedByUs = s.closing || s.sub != sub
	s.subscribed = false
	s.hadSubscription = true
	s.sub = nil
	return endedByUs
}

// maxPauseAfter returns the limit of the backoff after a subscription has ended with err.
func maxPauseAfter(err error) time.Duration {
	if wire.IsServerError(err) {
		return deniedPause / 3
	}
	return time.Second
}

// subscribe waits while the subscriber is suspended, and then subscribes to the provider's channel. It returns a
// nil subscription only after close. Any other one must be closed, even if there is an error.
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
	sub := s.provider.Servers.Client.Subscribe(s.ctx) // Without channels, this does no I/O.
	s.sub = sub
	s.mu.Unlock()

	// Here go-redis connects, and a silent server blocks it until its timeout. So s.mu must not be held.
	return sub, sub.Subscribe(s.ctx, s.provider.channel(s.provider.id))
}

// read handles messages until the subscription must be replaced. It returns the reason, and whether the server had
// ever confirmed the subscription.
func (s *subscriber) read(sub *goredis.PubSub) (confirmed bool, err error) {
	confirmTimer := time.AfterFunc(s.provider.Servers.CallTimeout(), func() { s.confirmTimeout(sub) })
	defer confirmTimer.Stop()
	for {
		connectionWorked, err := s.receiveUntilError(sub, confirmTimer)
		confirmed = confirmed || connectionWorked

		s.mu.Lock()
		s.subscribed = false
		endedByUs := s.closing || s.sub != sub
		s.mu.Unlock()

		// When a connection breaks, go-redis connects and subscribes again by itself, and may try that once. After
		// an error reply it does neither, and would wait for messages for ever.
		if endedByUs || !connectionWorked || wire.IsServerError(err) {
			return confirmed, err
		}
		confirmTimer.Reset(s.provider.Servers.CallTimeout())
		if driver.Sleep(s.ctx, minPause) != nil {
			return confirmed, err
		}
	}
}

// receiveUntilError handles what arrives on a subscription, up to the first error. It reports whether the server
// has confirmed the subscription meanwhile, which also stops confirmTimer.
func (s *subscriber) receiveUntilError(sub *goredis.PubSub, confirmTimer *time.Timer) (confirmed bool, _ error) {
	for {
		// Receive has no timeout and no context here: only Close ends it.
		msg, err := sub.Receive(context.Background())
		switch msg := msg.(type) {
		case *goredis.Subscription:
			if msg.Kind == "subscribe" {
				confirmTimer.Stop()
				s.handleConfirmation(sub)
				confirmed = true
			}
		case *goredis.Message:
			s.handleMessage(msg.Payload)
		}
		if err != nil {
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
		s.reportDegraded(s.provider.explain.Diagnose(errors.New("no reply to SUBSCRIBE")))
		_ = sub.Close()
	}
}

// handleConfirmation records that the server has confirmed a subscription, and catches up on what the provider may
// have missed without one.
func (s *subscriber) handleConfirmation(sub *goredis.PubSub) {
	s.mu.Lock()
	if s.sub != sub { // The subscription is being replaced.
		s.mu.Unlock()
		return
	}
	if s.suspended { // The provider became idle while it was connecting.
		s.drop()
		s.mu.Unlock()
		return
	}
	s.subscribed = true
	reconnected := s.hadSubscription
	s.hadSubscription = true
	recovered := s.reportedDegraded && !s.publishDenied
	if recovered {
		s.reportedDegraded = false
	}
	s.mu.Unlock()

	if recovered {
		s.provider.engine.Observe(context.Background(), core.Event{Type: core.EventRecovered})
	}
	s.provider.queues.resync() // Earlier messages are lost, so every queue polls.
	if reconnected {           // The server may have restarted, and forgotten holds.
		s.provider.background.Go(s.provider.verifyHolds)
	}
}

// reportDegraded records that no messages arrive, and reports that to the observer once.
func (s *subscriber) reportDegraded(err error) {
	s.mu.Lock()
	first := !s.reportedDegraded
	s.reportedDegraded = true
	s.mu.Unlock()
	if first {
		s.provider.engine.Observe(context.Background(), core.Event{Type: core.EventDegraded, Err: err})
	}
	s.provider.queues.resync()
}

// handleMessage handles one pub/sub message of the form "type|number|...". The number is that of a probe, or that
// of an attempt in base 36. A message that does not parse is from another version or forged, and is ignored.
func (s *subscriber) handleMessage(payload string) {
	fields := strings.SplitN(payload, "|", grantFields)
	if len(fields) < 2 {
		return
	}
	messageType := fields[0]
	if messageType == "P" { // Our probe of the subscription has come back.
		probe, _ := strconv.ParseInt(fields[1], 10, 64)
		s.mu.Lock()
		s.seenProbe = max(s.seenProbe, probe)
		s.mu.Unlock()
		return
	}

	seq, err := strconv.ParseUint(fields[1], 36, 64)
	if err != nil {
		return
	}
	switch messageType {
	case "L": // An operator has broken the hold.
		if h := s.provider.holds.find(seq); h != nil {
			h.markLost(errBroken)
		}
	case "N": // A script has stopped before it had granted all that it could. A poll continues its work.
		s.provider.queues.pollNow(seq)
	case "G":
		s.handleGrant(seq, fields)
	}
}

// grantFields is the number of fields in the message of a grant. The last one is a key, and may contain "|".
const grantFields = 6

// handleGrant passes on the message "G|seq|fencing token|server's time|duration|state key", if it is valid.
func (s *subscriber) handleGrant(seq uint64, fields []string) {
	if len(fields) != grantFields {
		return
	}
	token, tokenErr := strconv.ParseUint(fields[2], 10, 64)
	serverMillis, timeErr := strconv.ParseInt(fields[3], 10, 64)
	durationMillis, durationErr := strconv.ParseInt(fields[4], 10, 64)
	if errors.Join(tokenErr, timeErr, durationErr) != nil {
		return
	}
	if durationMillis <= 0 || durationMillis > MaxDuration.Milliseconds() {
		return
	}
	s.provider.queues.handleGrantMessage(seq, token, serverMillis, durationMillis, fields[5])
}

// nextProbe returns the number that a poll must send to our own channel, or "" if no
// probe is due. The driver pings a silent connection, but does not look for the
// reply: only a message that came all the way proves that messages arrive.
func (s *subscriber) nextProbe() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.subscribed {
		return ""
	}
	probeInFlight := s.sentProbe > s.seenProbe && time.Since(s.sentAt) < probeTimeout
	if probeInFlight {
		return ""
	}
	s.sentProbe++
	s.sentAt = time.Now()
	return strconv.FormatInt(s.sentProbe, 10)
}

// What a poll script replies instead of the number of a probe's receivers; see probe.lua.
const (
	probeNotSent = -1
	probeDenied  = -2 // PUBLISH is not permitted
)

// handleProbeResult handles what a poll script says of the probe that it was asked to publish.
func (s *subscriber) handleProbeResult(receivers int64) {
	switch receivers {
	case probeNotSent:
		return
	case probeDenied:
		s.handleProbeDenied()
	default:
		s.handleProbePublished(receivers)
	}
}

// handleProbeDenied makes the waiters poll, because the ACL does not permit PUBLISH.
func (s *subscriber) handleProbeDenied() {
	s.mu.Lock()
	if s.closing {
		s.mu.Unlock()
		return
	}
	s.publishDenied = true
	s.mu.Unlock()
	const remedy = "grant publish and the channels that the package documentation lists (see ACL)"
	s.reportDegraded(s.provider.explain(NoPermission, remedy, errors.New("PUBLISH is refused")))
}

// handleProbePublished handles the reply that a probe, a test message to ourselves, was published to so many
// receivers. The subscription is replaced if the server does not know it, or if the probe does not arrive in time.
func (s *subscriber) handleProbePublished(receivers int64) {
	// After a failover the subscription may have stayed with the old master. The old master forwards messages, but
	// the new one does not count us as a subscriber. In a cluster the count means nothing: it covers only one node.
	onWrongServer := receivers == 0 && !s.provider.Servers.Clustered()

	s.mu.Lock()
	sub := s.sub
	permittedAgain := s.publishDenied
	if permittedAgain {
		s.publishDenied = false
		s.reportedDegraded = false
	}
	if !onWrongServer && !s.closing {
		s.startProbeTimer(sub, s.sentProbe)
	}
	s.mu.Unlock()

	if onWrongServer {
		s.replace(sub, errors.New("the server that replies has no subscription of ours"))
	}
	if permittedAgain {
		s.provider.engine.Observe(context.Background(), core.Event{Type: core.EventRecovered})
	}
}

// startProbeTimer gives the probe of that number probeTimeout to come back. The caller holds s.mu.
func (s *subscriber) startProbeTimer(sub *goredis.PubSub, probe int64) {
	if s.probeTimer != nil {
		s.probeTimer.Stop()
	}
	s.probeTimer = time.AfterFunc(probeTimeout, func() { s.checkProbe(sub, probe) })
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
		s.provider.engine.Observe(context.Background(), core.Event{Type: core.EventProbeFailed, Err: why})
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
