package bucket

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/record"
)

const (
	proofLifetime  = 30 * 24 * time.Hour
	proofTolerance = time.Minute      // between the time in a proof and that of its object
	refusalMemory  = 30 * time.Second // A program that retries must not pay for a test each time.
	stepTimeout    = 8 * time.Second  // of one request of a test, with its repetitions after a 429
	throttlePause  = 250 * time.Millisecond
	racers         = 4

	deleteTestName = testPrefix + "delete-test"
)

// A proof is the stored result of a test; see the package comment.
type proof struct {
	Server string    `json:"server"`
	Tested time.Time `json:"tested"` // by the server's clock
}

func isValidProof(o Object) bool {
	var p proof
	if json.Unmarshal(o.Body, &p) != nil || p.Tested.IsZero() {
		return false
	}
	copied := !o.Modified.IsZero() && o.Modified.Sub(p.Tested).Abs() > proofTolerance
	return !copied && p.Server == o.Server && o.Now.Sub(p.Tested).Abs() < proofLifetime
}

// A prover finds out whether a server honours conditions.
type prover struct {
	bucket  Bucket
	prefix  string // of the store
	path    string // of the proof for this address
	task    task
	verdict atomic.Pointer[verdict] // nil at first
}

// A verdict is what this process knows of its server.
type verdict struct {
	refusal error     // nil if the server honours conditions
	sample  Object    // from this process's own test; zero if it has read a proof
	at      time.Time // local
}

func newProver(b Bucket, place Place) *prover {
	address := sha256.Sum256([]byte(place.Endpoint + " " + place.Bucket))
	return &prover{bucket: b, prefix: place.Prefix, path: fmt.Sprintf("%s%sproof-%x", place.Prefix, testPrefix, address[:8])}
}

// require returns nil if the server is known to honour conditions.
func (p *prover) require(ctx context.Context) error {
	if v := p.verdict.Load(); v != nil {
		if v.refusal == nil || time.Since(v.at) < refusalMemory {
			return v.refusal
		}
	}
	return p.run(ctx, p.verdict.Load() != nil)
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

func (p *prover) run(ctx context.Context, ignoreProof bool) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return p.task.start(ctx, func(ctx context.Context) error { return p.prove(ctx, ignoreProof) }).wait(ctx, "the test of the bucket's conditions")
}

// prove reads the proof, or else tests the server and stores the result.
func (p *prover) prove(ctx context.Context, ignoreProof bool) error {
	stored, err := p.get(ctx, p.path)
	if err != nil {
		return err
	}
	if !ignoreProof && isValidProof(stored) {
		p.verdict.Store(&verdict{at: time.Now()})
		return nil
	}
	sample, err := p.testWrites(ctx)
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	switch {
	case err == nil:
		body, _ := json.Marshal(proof{Server: sample.Server, Tested: sample.Now}) // An HTTP date is in range.
		_, _ = p.bucket.Put(ctx, p.path, stored.Tag, body)                        // Another process was first, or the next one tests again.
		p.verdict.Store(&verdict{sample: sample, at: time.Now()})
	case core.Explain(err).Class == core.Unsupported:
		p.verdict.Store(&verdict{refusal: err, at: time.Now()})
		if isValidProof(stored) {
			_, _ = p.put(ctx, p.path, stored.Tag) // This withdraws the proof. The refusal says more than an error here.
		}
	}
	return err
}

func refuse(reason string) error {
	return errclass.New(core.Unsupported, errors.New("locks would not be safe in this bucket: the server "+reason),
		"upgrade the server, remove any proxy that drops or caches headers, or choose another backend")
}

// testWrites tries each condition that locks need, and returns the last state of the object that it has used.
func (p *prover) testWrites(ctx context.Context) (Object, error) {
	path := p.prefix + testPrefix + "test-" + rand.Text()
	defer p.remove(ctx, path)
	const overwrites = "overwrites an object with a write that may only create it"
	first, err := p.race(ctx, path, "", overwrites)
	if err != nil {
		return Object{}, err
	}
	const replaces = "replaces an object that has changed since it was read"
	second, err := p.race(ctx, path, first, replaces)
	if err != nil {
		return Object{}, err
	}
	type write struct{ path, tag, reason string }
	forbidden := []write{{path, "", overwrites}, {path, first, replaces}, {path + "-missing", second, "creates a missing object with a write that may only replace it"}}
	err = inParallel(forbidden, func(w write) error {
		_, err := p.put(ctx, w.path, w.tag)
		if errors.Is(err, ErrCondition) {
			return nil
		}
		if w.path != path {
			p.remove(ctx, w.path)
		}
		return cmp.Or(err, refuse(w.reason))
	})
	if err != nil {
		return Object{}, err
	}
	o, err := p.get(ctx, path)
	if err == nil && o.Tag != second {
		err = refuse("does not return the latest write to a reader")
	}
	return o, err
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
			return "", refuse(reason)
		case len(winners) == 1: // If a write without a reply has won too, a later step may still notice.
			if next := <-winners; next != "" {
				return next, nil
			}
			return "", errNoTag
		case err != nil:
			return "", err
		}
	}
	return "", refuse("rejects a write whose condition holds")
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
	if err := patiently(ctx, func(ctx context.Context) error { return p.bucket.Delete(ctx, path, otherTag) }); err != nil && !errors.Is(err, ErrCondition) {
		return err
	}
	after, err := p.get(ctx, path)
	if survived := before.Tag != "" && after.Tag == before.Tag; survived || err != nil {
		return err
	}
	return errclass.New(core.Unsupported, errors.New("the server ignores the condition of a delete, so a sweep could free a held lock"),
		"locks are safe, but each name keeps a small object; upgrade the server")
}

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
