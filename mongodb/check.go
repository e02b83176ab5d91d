package mongodb

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/distlock/distlock-go/core"
)

// Examine implements record.Examiner. The facts are the "version", the "deployment", the "collection", and how
// "waiters" learn of a release. It warns of arbiters, of a lease
// that an election may outlast, of parameters without effect, and of a change stream that cannot be opened.
func (s *store) Examine(ctx context.Context) (*core.Report, error) {
	ctx = withoutSession(ctx)
	primary, err := s.hello(ctx)
	if err != nil {
		return nil, s.classify(err)
	}
	r := &core.Report{Facts: map[string]string{"collection": s.db.Name() + "." + s.collection.Name(), "waiters": "poll"}}
	var build struct {
		Version string `bson:"version"`
	}
	if s.db.RunCommand(ctx, bson.M{"buildInfo": 1}).Decode(&build) == nil { // The strict Stable API refuses it.
		r.Facts["version"] = build.Version
	}
	switch members := len(primary.Hosts) + len(primary.Passives) + len(primary.Arbiters); {
	case primary.isSharded():
		r.Facts["deployment"] = "sharded cluster"
	case primary.SetName == "":
		r.Facts["deployment"] = "standalone server"
	default:
		r.Facts["deployment"] = fmt.Sprintf("replica set %s of %d", primary.SetName, members)
	}
	if len(s.ignoredParams) > 0 {
		r.Warnf("MongoDB's Go driver ignores these parameters of the URL: %q; check their spelling, or remove them", s.ignoredParams)
	}
	if len(primary.Arbiters) > 0 {
		r.Warnf("the replica set has an arbiter: while a member with data is down, writes may reach no majority, " +
			"and then no lock is granted or renewed; replace the arbiter by a member with data")
	}
	if len(primary.Hosts) > 1 {
		if timeout := s.electionTimeout(ctx); s.lease < 2*timeout {
			r.Warnf("the lease is %v, and the members wait for %v until they replace a primary: "+
				"holds may be lost in a failover; set the lease to %v or more", s.lease, timeout, 3*timeout)
		}
	}
	return r, nil
}

// electionTimeout returns the setting of the replica set, or the server's default if the user may not read it.
func (s *store) electionTimeout(ctx context.Context) time.Duration {
	reply, err := s.db.Client().Database("admin").RunCommand(ctx, bson.M{"replSetGetConfig": 1}).Raw()
	if millis, ok := reply.Lookup("config", "settings", "electionTimeoutMillis").AsInt64OK(); ok && err == nil {
		return time.Duration(millis) * time.Millisecond
	}
	return 10 * time.Second
}

// Examine adds whether a change stream can be opened.
func (s *watchingStore) Examine(ctx context.Context) (*core.Report, error) {
	ctx = withoutSession(ctx)
	r, err := s.store.Examine(ctx)
	if err != nil {
		return nil, err
	}
	switch events, _, err := s.open(ctx); {
	case err == nil:
		r.Facts["waiters"] = "are woken by a change stream"
		_ = events.Close(ctx) // An idle cursor expires on the server.
	case !hasCode(err, codeNoChangeStreams) && !errors.Is(err, errSharded): // There waiters poll by design.
		r.Warnf("waiters poll, because no change stream can be opened: %v", s.classify(err))
	}
	return r, nil
}
