package bucket

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

// An EndpointChecker is a Bucket whose requests have the bucket's name just before the path of an object. If its
// endpoint names the bucket too, the server takes the second name for a part of the prefix.
type EndpointChecker interface {
	Bucket

	// EndpointNamesBucket reports whether that is so. It should need no request for a usual endpoint.
	EndpointNamesBucket(ctx context.Context) (bool, error)
}

// ErrEndpointNamesBucket matches the refusal of such an endpoint, and the warning if locks are already stored there.
var ErrEndpointNamesBucket = errors.New("the endpoint includes the name of the bucket or container, " +
	"so these locks do not exclude processes whose endpoint lacks that name")

var errNewEndpoint = errclass.New(core.Misconfigured, ErrEndpointNamesBucket, "remove the name from the endpoint")

// An endpointGuard refuses an endpoint that names the bucket, unless processes already use it. Those exclude each
// other, and the first of them has stored a proof. A refused process stores nothing, so it admits no later one.
type endpointGuard struct {
	bucket    Bucket
	proofPath string
	accepted  atomic.Bool // no further check is needed
	tolerated atomic.Bool // the endpoint names the bucket, and is in use
}

// check returns nil if the store may use its endpoint.
func (g *endpointGuard) check(ctx context.Context) error {
	checker, ok := g.bucket.(EndpointChecker)
	if !ok || g.accepted.Load() {
		return nil
	}
	namesBucket, err := checker.EndpointNamesBucket(ctx)
	if err != nil {
		return err
	}
	if namesBucket {
		stored, err := g.bucket.Get(ctx, g.proofPath)
		if err != nil {
			return err
		}
		if stored.Tag == "" {
			return errNewEndpoint
		}
		g.tolerated.Store(true)
	}
	g.accepted.Store(true)
	return nil
}

// Warning implements [record.Warner]. Its fix leads to the same objects, so processes can change one by one.
func (s *Store) Warning() error {
	if !s.endpoint.tolerated.Load() {
		return nil
	}
	return errclass.New(core.Misconfigured, ErrEndpointNamesBucket,
		"to keep these locks, remove the name from the endpoint and use the prefix %q, in all processes", s.place.Bucket+"/"+s.place.Prefix)
}
