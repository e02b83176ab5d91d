package mongodb

import (
	"context"
	"errors"
	"fmt"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/distlock/distlock-go/core/driver"
)

// checkCollection returns a permanent error if the collection cannot keep locks. After its first success it
// sends no more commands. A collection that does not exist is fine: the first write creates an ordinary one.
//
// A TTL index needs no check. It deletes only documents that contain a date, and a [document] is stored without one.
func (s *store) checkCollection(ctx context.Context) error {
	if s.checked.Load() {
		return nil
	}
	select {
	case s.checking <- struct{}{}:
		defer func() { <-s.checking }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if s.checked.Load() {
		return nil
	}
	info, err := s.describeCollection(withoutSession(ctx))
	var problem string
	switch {
	case err != nil:
		return err
	case info.Type != "" && info.Type != "collection":
		problem = fmt.Sprintf("has the type %q", info.Type)
	case info.Options.Capped:
		problem = "is capped, so the server would delete locks that are held"
	case info.Options.Collation != nil:
		problem = "has a collation, so different names could be one lock"
	default:
		s.checked.Store(true)
		return nil
	}
	return driver.WithKind(fmt.Errorf("the collection %q %s: the locks need an ordinary collection; name one that does not exist yet",
		s.collection.Name(), problem), errors.ErrUnsupported)
}

// A collectionInfo is an entry of the reply to listCollections. It is zero for a collection that does not exist.
type collectionInfo struct {
	Type    string `bson:"type"`
	Options struct {
		Capped    bool     `bson:"capped"`
		Collation bson.Raw `bson:"collation"` // absent for the simple one
	} `bson:"options"`
}

// describeCollection needs no action but find. A user who may not list collections still gets the type, and
// two queries reveal the options.
func (s *store) describeCollection(ctx context.Context) (collectionInfo, error) {
	info, err := s.listCollection(ctx, false)
	if !isUnauthorized(err) {
		return info, err
	}
	if info, err = s.listCollection(ctx, true); err != nil || info.Type != "collection" {
		return info, err
	}
	find := bson.E{Key: "find", Value: s.collection.Name()}
	switch cursor, err := s.db.RunCommandCursor(ctx, bson.D{find, {Key: "tailable", Value: true}, {Key: "batchSize", Value: 1}}); {
	case err == nil: // Only a capped collection has tailable cursors.
		info.Options.Capped = true
		_ = cursor.Close(ctx) // An idle cursor expires on the server.
	case !hasCode(err, codeBadValue, codeNoQueryExecutionPlans, codeAPIStrictError):
		return info, err
	}
	plan, err := s.db.RunCommand(ctx, bson.D{{Key: "explain", Value: bson.D{find}}, {Key: "verbosity", Value: "queryPlanner"}}).Raw()
	info.Options.Collation, _ = plan.Lookup("queryPlanner", "collation").DocumentOK()
	return info, err
}

func (s *store) listCollection(ctx context.Context, nameOnly bool) (info collectionInfo, err error) {
	reply, err := s.db.RunCommand(ctx, bson.D{
		{Key: "listCollections", Value: 1},
		{Key: "filter", Value: bson.M{"name": s.collection.Name()}},
		{Key: "nameOnly", Value: nameOnly},
		{Key: "authorizedCollections", Value: nameOnly},
	}).Raw()
	if entry, ok := reply.Lookup("cursor", "firstBatch", "0").DocumentOK(); ok && err == nil {
		err = bson.Unmarshal(entry, &info)
	}
	return info, err
}
