package bucket

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

// An EndpointChecker is a Bucket whose requests have the bucket's name just before the path of an object. If its
// endpoint names the bucket too, the server takes the second name for a part of the prefix.
type EndpointChecker interface {
	Bucket

	// MayNameBucket reports whether the endpoint looks like that. The store then asks the server.
	MayNameBucket() bool
}

// ErrEndpointNamesBucket matches the refusal of such an endpoint, and the warning if locks are already stored there.
var ErrEndpointNamesBucket = errors.New("the endpoint includes the name of the bucket or container, " +
	"so these locks do not exclude processes whose endpoint lacks that name")

// An endpointGuard refuses an endpoint that names the bucket, unless processes already use it. Those exclude each
// other, and the first of them has stored a proof. A refused process stores no proof, so it admits no later one.
type endpointGuard struct {
	bucket    Bucket
	place     Place
	prover    *prover
	accepted  atomic.Bool // no further check is needed
	tolerated atomic.Bool // the endpoint names the bucket, and is in use
}

// check returns nil if the store may use its endpoint.
func (g *endpointGuard) check(ctx context.Context) error {
	if checker, ok := g.bucket.(EndpointChecker); !ok || g.accepted.Load() || !checker.MayNameBucket() {
		return nil
	}
	path := g.prover.path
	stored, err := g.bucket.Get(ctx, path)
	if err != nil {
		return err
	}
	inUse := stored.Tag != ""
	if !inUse {
		path = g.prover.newTestPath()
		defer g.prover.remove(ctx, path)
		if _, err := g.prover.put(ctx, path, ""); err != nil {
			return err
		}
	}
	namesBucket, err := g.isMisplaced(ctx, path)
	if err != nil {
		return err
	}
	if namesBucket && !inUse {
		return g.problem()
	}
	g.tolerated.Store(namesBucket)
	g.accepted.Store(true)
	return nil
}

// isMisplaced reports whether the object that was written to a path has another one in the bucket. A server may just be
// named or mounted like its bucket, and then lists the object. Without the right to list, the endpoint's end decides.
func (g *endpointGuard) isMisplaced(ctx context.Context, path string) (bool, error) {
	page, next, err := g.bucket.List(ctx, path, "")
	switch {
	case errclass.IsTransient(err):
		return false, err
	case core.Explain(err).Class == core.Denied:
		return strings.HasSuffix(g.place.Endpoint, "/"+g.place.Bucket), nil
	}
	return len(page) == 0 && next == "", nil
}

// problem returns the refusal or the warning. Its prefix leads to the same objects, so processes can change one by one.
// Even a refused process needs that, because others may use the same server under another address.
func (g *endpointGuard) problem() error {
	name := g.place.Bucket + "/"
	folder := ""
	if parts := strings.Split(g.place.Endpoint+"/", "/"+name); len(parts) > 1 {
		folder = strings.TrimPrefix(parts[len(parts)-1], name) // An emulator's account may have that name too.
	}
	return errclass.New(core.Misconfigured, ErrEndpointNamesBucket,
		"remove the name from the endpoint; to share the locks of processes that have used such an endpoint, also use the prefix %q", folder+name+g.place.Prefix)
}

// Warning implements [record.Warner].
func (s *Store) Warning() error {
	if !s.endpoint.tolerated.Load() {
		return nil
	}
	return s.endpoint.problem()
}
