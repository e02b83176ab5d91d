package bucket

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/record"
)

const (
	proofTolerance = time.Minute      // between the time in a proof and that of its object
	refusalMemory  = 30 * time.Second // A program that retries must not pay for a test each time.
	stepTimeout    = 8 * time.Second  // of one request of a test, with its repetitions after a 429
	throttlePause  = 250 * time.Millisecond
	racers         = 4

	firstRounds    = 3               // further rounds of races in an ordinary test
	thoroughRounds = 20              // in an examination
	parallelRounds = 5               // of those that clear a refusal
	roundsTime     = 2 * time.Second // No further round begins later, except to clear a refusal.

	deleteTestName = testPrefix + "delete-test"
	scratchPrefix  = testPrefix + "test-" // A random text follows.
)

// A proof is the stored result of a test; see the package comment.
type proof struct {
	Server   string    `json:"server"`             // see Object.Server
	Table    string    `json:"table,omitempty"`    // in place of Server, in the proof of a table
	Tested   time.Time `json:"tested"`             // by the server's clock; zero in a refusal
	Unquoted bool      `json:"unquoted,omitempty"` // The server has passed only with tags without quotes.
	Refused  bool      `json:"refused,omitempty"`  // A race has had two winners.
	Nonce    string    `json:"nonce,omitempty"`    // gives each refusal a tag of its own
}

// proofOf returns the proof in an object, or zero.
func proofOf(o Object) (p proof) {
	if json.Unmarshal(o.Body, &p) != nil {
		return proof{}
	}
	return p
}

func isValidProof(o Object) bool {
	p := proofOf(o)
	if p.Tested.IsZero() {
		return false
	}
	copied := !o.Modified.IsZero() && o.Modified.Sub(p.Tested).Abs() > proofTolerance
	return !copied && cmp.Or(p.Table, p.Server) == o.Server
}

// A prover runs the tests of a [Prover] or a [Store], and stores their result.
type prover struct {
	bucket  Objects
	prefix  string // of the store
	scratch string // begins the path of each object of a test
	path    string // of the proof for this address
	limited bool   // The server limits the writes of an object.
	table   bool   // see NewTableProver
	task    Task
	verdict atomic.Pointer[verdict] // nil at first
}

// A verdict is what this process knows of its server.
type verdict struct {
	refusal  error     // nil if the server honours conditions
	sample   Object    // from this process's own test; zero if it has read a proof
	at       time.Time // local
	unquoted bool      // see proof
}

func newProver(b Bucket, place Place, limited bool) *prover {
	address := sha256.Sum256([]byte(place.Endpoint + " " + place.Bucket))
	path := fmt.Sprintf("%s%sproof-%x", place.Prefix, testPrefix, address[:8])
	return &prover{bucket: b, limited: limited, prefix: place.Prefix, scratch: place.Prefix + scratchPrefix, path: path}
}

// require returns nil if the server is known to honour conditions.
func (p *prover) require(ctx context.Context) error {
	if v := p.verdict.Load(); v != nil {
		if v.refusal == nil || time.Since(v.at) < refusalMemory {
			return v.refusal
		}
	}
	return p.run(ctx, false)
}

// retest returns an object of a recent test by this process.
func (p *prover) retest(ctx context.Context) (Object, error) {
	for { // A run that has already begun may only read the proof.
		if v := p.verdict.Load(); v != nil && v.sample.Tag != "" && time.Since(v.at) < refusalMemory {
			return v.sample, nil
		}
		if err := p.run(ctx, true); err != nil {
			return Object{}, err
		}
	}
}

func (p *prover) run(ctx context.Context, examining bool) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return p.task.Do(ctx, "the test of the server's conditions", func(ctx context.Context) error { return p.prove(ctx, examining) })
}

// prove finds out whether the server honours conditional writes. It trusts the result that is stored in the bucket,
// if there is one, and otherwise tests the server and stores the result. examining forces a thorough test.
func (p *prover) prove(ctx context.Context, examining bool) error {
	stored, err := p.get(ctx, p.path)
	if err != nil {
		return err
	}
	var ownRefusal error // why this process has refused the server before
	if v := p.verdict.Load(); v != nil {
		ownRefusal = v.refusal
	}
	result := proofOf(stored)
	if !examining {
		if result.Refused {
			return p.adoptRefusal()
		}
		if ownRefusal == nil && isValidProof(stored) { // Only a new test overrules this process's own refusal.
			p.verdict.Store(&verdict{unquoted: result.Unquoted, at: time.Now()})
			return nil
		}
	}
	suspect := result.Refused || errors.Is(ownRefusal, errTwoWinners) // It has accepted two conflicting writes before.
	v, err := p.test(ctx, examining, suspect)
	switch {
	case err == nil:
		return p.accept(ctx, stored, v)
	case core.Explain(err).Class == core.Unsupported:
		return p.reject(ctx, err)
	}
	return err // The test has no result, as during an outage.
}

// reject remembers that the server has failed the test, and withdraws the stored proof, so that other processes
// stop trusting it. It returns the error for the caller.
func (p *prover) reject(ctx context.Context, refusal error) error {
	p.verdict.Store(&verdict{refusal: refusal, at: time.Now()})
	lasting := errors.Is(refusal, errTwoWinners) // The next test could miss such a race.
	if p.withdraw(ctx, lasting) {
		return refusal
	}
	return errclass.New(core.Unsupported, core.Explain(refusal).Err,
		"this result could not be stored, so other processes may still trust the server; delete the object %q, and repair the server", p.path)
}

func (p *prover) adoptRefusal() error {
	err := refuse(fmt.Sprintf("has accepted two conflicting writes in an earlier test, as the object %q records", p.path))
	p.verdict.Store(&verdict{refusal: err, at: time.Now()})
	return err
}

// accept stores a proof, unless another process has stored a refusal since before was read.
func (p *prover) accept(ctx context.Context, before Object, v verdict) error {
	current, err := p.get(ctx, p.path)
	if err != nil {
		return err
	}
	refused := proofOf(current).Refused
	if refused && current.Tag != before.Tag {
		return p.adoptRefusal()
	}
	if current.Tag == before.Tag {
		err = p.save(ctx, current.Tag, proof{Server: v.sample.Server, Tested: v.sample.Now, Unquoted: v.unquoted})
	}
	if refused && err != nil { // Without a refusal, another process was first, or the next one tests again.
		return fmt.Errorf("the server has passed the test, but its refusal is still stored: %w", err)
	}
	v.at = time.Now()
	p.verdict.Store(&v)
	return nil
}

// withdraw makes the proof invalid, and stores a refusal if it is lasting. It reports whether that has succeeded.
func (p *prover) withdraw(ctx context.Context, lasting bool) bool {
	for try := range 3 { // Another process may be storing its proof.
		_ = driver.Sleep(ctx, time.Duration(try)*throttlePause) // The request notices the end of ctx.
		current, err := p.get(ctx, p.path)
		if err != nil {
			continue
		}
		needed := lasting || isValidProof(current)
		if !needed || p.save(ctx, current.Tag, proof{Refused: lasting, Nonce: rand.Text()}) == nil {
			return true
		}
	}
	return false
}

// save replaces the stored result. It tries both forms of the tag, since a failed test may not have found the right one.
func (p *prover) save(ctx context.Context, tag string, result proof) error {
	if p.table {
		result.Table = result.Server
		result.Server = ""
	}
	body, _ := json.Marshal(result) // An HTTP date is in range.
	return patiently(ctx, func(ctx context.Context) error {
		_, err := p.bucket.Put(ctx, p.path, tag, body)
		if errors.Is(err, ErrCondition) && tag != unquote(tag) {
			_, err = p.bucket.Put(ctx, p.path, unquote(tag), body)
		}
		return err
	})
}

// unquotedTags is a bucket for servers that reject a condition with a quoted ETag, as some releases of Ceph do.
type unquotedTags struct{ Objects }

func unquote(tag string) string { return cmp.Or(strings.Trim(tag, `"`), tag) }

// Put implements Objects.
func (b unquotedTags) Put(ctx context.Context, path, tag string, body []byte) (Object, error) {
	return b.Objects.Put(ctx, path, unquote(tag), body)
}

// Delete implements Objects.
func (b unquotedTags) Delete(ctx context.Context, path, tag string) error {
	return b.Objects.Delete(ctx, path, unquote(tag))
}

// proven returns the bucket with the form of tags that has passed the test.
func (p *prover) proven() Objects {
	if v := p.verdict.Load(); v != nil && v.unquoted {
		return unquotedTags{p.bucket}
	}
	return p.bucket
}

// The kinds of refusals that have consequences.
var (
	errTwoWinners = errors.New("a race has had two winners")
	errNoWinner   = errors.New("a race has had no winner")
)

// test runs all tests of writes. A server is suspect if a race has had two winners before.
func (p *prover) test(ctx context.Context, examining, suspect bool) (v verdict, err error) {
	tester := p
	v.sample, err = tester.testWrites(ctx)
	if errors.Is(err, errNoWinner) {
		tester = &prover{bucket: unquotedTags{p.bucket}, scratch: p.scratch, table: p.table}
		v.unquoted = true
		v.sample, err = tester.testWrites(ctx)
	}
	if err != nil {
		return v, err
	}
	if suspect {
		return v, tester.raceToClear(ctx)
	}
	rounds := firstRounds
	switch {
	case examining:
		rounds = thoroughRounds
	case p.limited:
		rounds = 0
	}
	start := time.Now()
	for range rounds {
		if err := tester.raceAgain(ctx); errors.Is(err, errTwoWinners) {
			return v, err
		}
		if time.Since(start) > roundsTime {
			break
		}
	}
	return v, nil
}

// raceToClear returns nil if all rounds that clear a refusal pass. They overlap, because on some servers each takes seconds.
func (p *prover) raceToClear(ctx context.Context) error {
	for range thoroughRounds / parallelRounds {
		errs := make([]error, parallelRounds)
		var rounds sync.WaitGroup
		for i := range errs {
			rounds.Go(func() { errs[i] = untilDecided(func() error { return p.raceAgain(ctx) }) })
		}
		rounds.Wait()
		for _, err := range errs {
			if errors.Is(err, errTwoWinners) {
				return err
			}
		}
		if err := cmp.Or(errs...); err != nil {
			return err
		}
	}
	return nil
}

// untilDecided repeats a part of a test a few times while that ends without a verdict. MinIO, for example, closes the
// connection after a refused write, which can break the next request.
func untilDecided(part func() error) (err error) {
	for range 3 {
		if err = part(); err == nil || core.Explain(err).Class == core.Unsupported {
			break
		}
	}
	return err
}

// raceAgain repeats both races on a new object, over the connections that the earlier ones have opened.
func (p *prover) raceAgain(ctx context.Context) error {
	path := p.newTestPath()
	defer p.remove(ctx, path)
	tag, err := p.race(ctx, path, "", overwrites)
	if err == nil {
		_, err = p.race(ctx, path, tag, replaces)
	}
	return err
}

const (
	overwrites = "overwrites an object with a write that may only create it"
	replaces   = "replaces an object that has changed since it was read"
)

func refuse(reason string) error {
	return errclass.New(core.Unsupported, errors.New("locks would not be safe, because conditions do not work: the server "+reason),
		`upgrade the server or remove any proxy that drops or caches headers, and then run "distlock doctor"; or choose another backend`)
}

// testWrites tries each condition that locks need, and returns the last state of the object that it has used.
func (p *prover) testWrites(ctx context.Context) (Object, error) {
	path := p.newTestPath()
	defer p.remove(ctx, path)
	_ = inParallel(make([]struct{}, racers), func(struct{}) error { // This only opens connections, so that no handshake decides the race.
		_, err := p.get(ctx, path)
		return err
	})
	first, err := p.race(ctx, path, "", overwrites)
	if err != nil {
		return Object{}, err
	}
	second, err := p.race(ctx, path, first, replaces)
	if err != nil {
		return Object{}, err
	}
	// If a forbidden write succeeds and its reply is lost, the repetition succeeds too, or the last read notices.
	err = inParallel([]func() error{
		func() error { return p.putForbidden(ctx, path, "", overwrites) },
		func() error { return p.putForbidden(ctx, path, first, replaces) },
		func() error { return p.putMissing(ctx, second) },
	}, untilDecided)
	if err != nil {
		return Object{}, err
	}
	o, err := p.get(ctx, path)
	if err == nil && o.Tag != second {
		err = refuse("does not return the latest write to a reader")
	}
	if err == nil && p.table {
		err = p.testDeletes(ctx, path, first, second)
	}
	return o, err
}

// testDeletes returns nil if the server deletes an object only with its current tag.
func (p *prover) testDeletes(ctx context.Context, path, outdated, current string) error {
	remove := func(tag string) error {
		return patiently(ctx, func(ctx context.Context) error { return p.bucket.Delete(ctx, path, tag) })
	}
	if err := remove(outdated); !errors.Is(err, ErrCondition) {
		return cmp.Or(err, refuse("deletes an object that has changed since it was read"))
	}
	if err := remove(current); !errors.Is(err, ErrCondition) {
		return err
	}
	return refuse("rejects a delete whose condition holds")
}

// putForbidden returns nil if the server refuses a write whose condition does not hold.
func (p *prover) putForbidden(ctx context.Context, path, tag, reason string) error {
	_, err := p.put(ctx, path, tag)
	if errors.Is(err, ErrCondition) {
		return nil
	}
	return cmp.Or(err, refuse(reason))
}

// putMissing is putForbidden for an object that does not exist.
func (p *prover) putMissing(ctx context.Context, tag string) error {
	path := p.newTestPath()
	err := p.putForbidden(ctx, path, tag, "creates a missing object with a write that may only replace it")
	if err != nil {
		p.remove(ctx, path)
	}
	return err
}

// race sends several writes with a condition that holds, and returns the new tag. A server that tests the
// condition and writes in two steps is likely to accept more than one.
func (p *prover) race(ctx context.Context, path, tag, reason string) (string, error) {
	for _, writers := range []int{racers, 1} { // A server may refuse all writes that overlap.
		winners := make(chan string, writers)
		err := inParallel(make([]struct{}, writers), func(struct{}) error {
			o, err := p.put(ctx, path, tag)
			if err == nil {
				winners <- o.Tag
			} else if errors.Is(err, ErrCondition) {
				return nil
			}
			return err
		})
		switch {
		case len(winners) > 1:
			return "", errclass.WithKind(refuse(reason), errTwoWinners)
		case len(winners) == 1: // If a write without a reply has won too, a later step may still notice.
			if next := <-winners; next != "" {
				return next, nil
			}
			return "", errNoTag
		case err != nil:
			return "", err
		}
	}
	return "", errclass.WithKind(refuse("rejects a write whose condition holds"), errNoWinner)
}

// testDelete returns nil if the server refuses a delete with the tag of another object. All processes share
// one object for that, which a sound server never deletes. So a process that may not delete leaves no more than that.
func (p *prover) testDelete(ctx context.Context, otherTag string) error {
	path := p.prefix + deleteTestName
	if _, err := p.put(ctx, path, ""); err != nil && !errors.Is(err, ErrCondition) {
		return err
	}
	before, err := p.get(ctx, path)
	if err != nil {
		return err
	}
	const fix = "locks are safe, but each name keeps a small object; upgrade the server"
	err = patiently(ctx, func(ctx context.Context) error { return p.proven().Delete(ctx, path, otherTag) })
	if err != nil && !errors.Is(err, ErrCondition) {
		if e := core.Explain(err); e.Class == core.Unsupported {
			return errclass.New(core.Unsupported, e.Err, fix)
		}
		return err
	}
	after, err := p.get(ctx, path)
	if survived := before.Tag != "" && after.Tag == before.Tag; survived || err != nil {
		return err
	}
	return errclass.New(core.Unsupported, errors.New("the server ignores the condition of a delete, so a sweep could free a held lock"), fix)
}

// testAllowedDelete returns nil if the server accepts a delete whose condition holds.
func (p *prover) testAllowedDelete(ctx context.Context) error {
	path := p.newTestPath()
	o, err := p.put(ctx, path, "")
	if err == nil {
		err = patiently(ctx, func(ctx context.Context) error { return p.proven().Delete(ctx, path, o.Tag) })
	}
	if errors.Is(err, ErrCondition) {
		return errors.New("the server rejects a delete whose condition holds; locks are safe, but each name keeps a small object")
	}
	return err
}

func (p *prover) newTestPath() string { return p.scratch + rand.Text() }

func (p *prover) get(ctx context.Context, path string) (o Object, err error) {
	err = patiently(ctx, func(ctx context.Context) error {
		o, err = p.bucket.Get(ctx, path)
		return err
	})
	return o, err
}

// put writes random text, so that the tag changes.
func (p *prover) put(ctx context.Context, path, tag string) (o Object, err error) {
	err = patiently(ctx, func(ctx context.Context) error {
		o, err = p.bucket.Put(ctx, path, tag, []byte(rand.Text()))
		return err
	})
	return o, err
}

// remove deletes an object of a test. If that fails, a sweep does it.
func (p *prover) remove(ctx context.Context, path string) {
	if o, _ := p.get(ctx, path); o.Tag != "" {
		_ = patiently(ctx, func(ctx context.Context) error { return p.bucket.Delete(ctx, path, o.Tag) })
	}
}

// patiently repeats a request while it is throttled. Such a reply says nothing about the request's condition.
func patiently(ctx context.Context, request func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	for {
		err := request(ctx)
		if !errors.Is(err, record.ErrThrottled) || driver.Sleep(ctx, throttlePause) != nil {
			return err
		}
	}
}
