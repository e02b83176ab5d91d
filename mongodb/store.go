package mongodb

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/readconcern"
	"go.mongodb.org/mongo-driver/v2/mongo/readpref"

	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/record"
)

// A store keeps one document for each record. It implements record.Store, and Batcher, Lister, Scanner,
// InexactClock, Locator and Examiner.
type store struct {
	db         *mongo.Database   // on the primary, with the default codecs
	collection *mongo.Collection // with the read concern "majority"
	lease      time.Duration     // of the provider
	url        *lockurl.URL      // whose secrets errors must not show; nil if the client is the program's

	ignoredParams []string               // of the URL
	clientOptions *options.ClientOptions // made from the URL; may be nil

	checked  atomic.Bool   // checkCollection has succeeded
	checking chan struct{} // has a value while checkCollection sends commands
}

func newStore(db *mongo.Database, collection string, lease time.Duration) *store {
	db = db.Client().Database(db.Name(), options.Database().SetReadPreference(readpref.Primary()).SetReadConcern(readconcern.Majority()).
		SetRegistry(bson.NewRegistry()).SetBSONOptions(&options.BSONOptions{}))
	return &store{db: db, collection: db.Collection(collection), lease: lease, checking: make(chan struct{}, 1)}
}

// watchingUnless returns the store with a change stream, unless waiters are to poll.
func (s *store) watchingUnless(polling bool) record.Store {
	if polling {
		return s
	}
	return &watchingStore{store: s}
}

// Location implements record.Locator.
func (s *store) Location() string {
	where := "collection " + s.db.Name() + "." + s.collection.Name()
	if s.url != nil {
		where += " at " + strings.Join(s.url.Hosts, ",")
	}
	return where
}

// Close disconnects the client, unless it is the program's.
func (s *store) Close() error {
	if s.url != nil {
		disconnect(s.db.Client())
	}
	return nil
}

// A document is a record as it is stored. One with version 0 stands for no record; see store.Read.
type document struct {
	ID      string    `bson:"_id"`
	Version int64     `bson:"version"`
	Value   []byte    `bson:"value"` // never nil, which would be stored as null
	Timers  []byte    `bson:"timers,omitempty"`
	Now     time.Time `bson:"now,omitempty"` // only in replies
}

func newDocument(key string, r record.Record) document {
	return document{ID: idOf(key), Version: int64(r.Version), Value: append([]byte{}, r.Value...), Timers: r.Timers}
}

func (d document) record() record.Record {
	return record.Record{Version: uint64(d.Version), Value: d.Value, Timers: d.Timers, Now: d.Now}
}

// idOf returns the _id of a key. A key may have any bytes and a string must be UTF-8, so each byte becomes
// the character with that number. This keeps ASCII readable, and keeps the order and the prefixes, which a
// binary _id would not: those sort by length first.
func idOf(key string) string {
	id := make([]rune, len(key))
	for i := range len(key) {
		id[i] = rune(key[i])
	}
	return string(id)
}

// afterAllBytes sorts after every character of an _id.
const afterAllBytes = "\u0100"

// keyOf is the inverse of idOf.
func keyOf(id string) string {
	key := make([]byte, 0, len(id))
	for _, c := range id {
		key = append(key, byte(c))
	}
	return string(key)
}

// maxBatch is the most documents in one command. That many fit into 16 MiB even with long values.
const maxBatch = 500

// withoutSession hides the caller's session. Otherwise a command would join its transaction, and
// a background request would use the session concurrently with its owner.
func withoutSession(ctx context.Context) context.Context { return mongo.NewSessionContext(ctx, nil) }

// ClockError implements record.InexactClock. Each member of a replica set, and each mongos, has its own clock.
func (s *store) ClockError() (resolution, skew time.Duration) {
	return time.Millisecond, defaultClockSkew
}

// write runs a write command on the primary, and waits until a majority has the result in its journal. It
// does not use the methods of mongo.Collection, because the driver retries those if the client says so, and the
// result of a second attempt says nothing about the first.
func (s *store) write(ctx context.Context, name string, args bson.D) (bson.Raw, error) {
	if err := s.checkCollection(ctx); err != nil {
		return nil, err
	}
	reply, err := s.db.RunCommand(ctx, slices.Concat(bson.D{{Key: name, Value: s.collection.Name()}}, args,
		bson.D{{Key: "writeConcern", Value: bson.M{"w": "majority", "j": true}}})).Raw()
	if err != nil {
		return nil, err
	}
	return reply, unconfirmed(reply)
}

// unconfirmed returns an error if a reply says that no majority has confirmed the write. The status of such a reply
// is "ok", and the driver does not promise that RunCommand fails for it.
func unconfirmed(reply bson.Raw) error {
	if failure, ok := reply.Lookup("writeConcernError").DocumentOK(); ok {
		return fmt.Errorf("no majority has confirmed the write: %v", failure)
	}
	return nil
}

// modify updates the document that matches the filter, and returns it with the time. It returns nil if none matches.
func (s *store) modify(ctx context.Context, filter bson.M, update any, upsert bool, fields bson.M) (*document, error) {
	raw, err := s.write(ctx, "findAndModify", bson.D{
		{Key: "query", Value: filter},
		{Key: "update", Value: update},
		{Key: "upsert", Value: upsert},
		{Key: "new", Value: true},
		{Key: "fields", Value: fields},
	})
	if err != nil {
		return nil, err
	}
	var reply struct {
		Document *document `bson:"value"`
	}
	if err := bson.Unmarshal(raw, &reply); err != nil {
		return nil, foreignDocument(err)
	}
	return reply.Document, nil
}

// count returns how many documents an update or a delete has matched.
func count(reply bson.Raw) int {
	n, _ := reply.Lookup("n").AsInt64OK()
	return int(n)
}

// withTime returns the projection of a document and the server's time.
func withTime() bson.M { return bson.M{"version": 1, "value": 1, "timers": 1, "now": "$$NOW"} }

// find returns the first documents that match, by key; 0 means no limit. They are committed, but a
// primary that has been replaced may return old ones.
func (s *store) find(ctx context.Context, filter bson.M, limit int64) (map[string]record.Record, error) {
	cursor, err := s.collection.Find(ctx, filter, options.Find().SetSort(bson.M{"_id": 1}).SetLimit(limit).SetBatchSize(maxBatch+1).SetProjection(withTime()))
	if err != nil {
		return nil, s.classify(err)
	}
	defer cursor.Close(ctx)
	found := make(map[string]record.Record)
	for cursor.Next(ctx) {
		var d document
		if err := cursor.Decode(&d); err != nil {
			return nil, foreignDocument(err)
		}
		found[keyOf(d.ID)] = d.record()
	}
	return found, s.classify(cursor.Err())
}

func (s *store) findKeys(ctx context.Context, keys []string) (map[string]record.Record, error) {
	ids := make([]string, len(keys))
	for i, key := range keys {
		ids[i] = idOf(key)
	}
	return s.find(ctx, bson.M{"_id": bson.M{"$in": ids}}, 0)
}

// A helloReply is what the primary says about itself.
type helloReply struct {
	ElectionID bson.ObjectID `bson:"electionId"` // changes with each election; zero outside a replica set
	SetName    string        `bson:"setName"`
	Hosts      []string      `bson:"hosts"`    // the members that can become primary
	Passives   []string      `bson:"passives"` // the other visible members that have data
	Arbiters   []string      `bson:"arbiters"`
	Message    string        `bson:"msg"` // "isdbgrid" from a mongos
}

func (r helloReply) isSharded() bool { return r.Message == "isdbgrid" }

func (s *store) hello(ctx context.Context) (reply helloReply, err error) {
	err = s.db.RunCommand(withoutSession(ctx), bson.M{"hello": 1}).Decode(&reply)
	return reply, err
}

// readsField counts the reads of a document since its last swap.
const readsField = "reads"

// Read implements record.Store, by a write that leaves the record as it is.
//
// The read concern "majority" would not do: a primary that is cut off serves such reads until it steps down,
// although its successor may have committed later swaps. A write that a majority confirms proves that the server
// was still the primary, and commits all that it has seen. The read concern "linearizable" proves the same, but
// may wait 100 ms for the next periodic flush of the journal, and a standalone server refuses it.
//
// Only a write that changes something needs the confirmation. So Read increments a counter, and creates a
// document with version 0 if there is none, which the next swap replaces or the next sweep deletes.
func (s *store) Read(ctx context.Context, key string) (record.Record, error) {
	return s.read(withoutSession(ctx), key)
}

func (s *store) read(ctx context.Context, key string) (record.Record, error) {
	d, err := s.modify(ctx, bson.M{"_id": idOf(key)}, bson.M{
		"$inc":         bson.M{readsField: 1},
		"$setOnInsert": bson.M{"version": int64(0), "value": []byte{}},
	}, true, withTime())
	if err != nil || d == nil {
		return record.Record{}, s.classify(err)
	}
	return d.record(), nil
}

// ReadAll implements record.Batcher. It reads the first key as Read does. The others follow in the same
// causally consistent session, and so see all that was committed before that write, whichever server replies.
func (s *store) ReadAll(ctx context.Context, keys []string) ([]record.Record, error) {
	if len(keys) == 0 {
		return nil, nil
	}
	session, err := s.db.Client().StartSession(options.Session().SetCausalConsistency(true))
	if err != nil {
		return nil, s.classify(err)
	}
	defer session.EndSession(ctx)
	ctx = mongo.NewSessionContext(ctx, session)
	first, err := s.read(ctx, keys[0])
	if err != nil {
		return nil, err
	}
	all := []record.Record{first}
	for batch := range slices.Chunk(keys[1:], maxBatch) {
		found, err := s.findKeys(ctx, batch)
		if err != nil {
			return nil, err
		}
		for _, key := range batch {
			r := found[key]
			r.Now = first.Now
			all = append(all, r)
		}
	}
	return all, nil
}

// Swap implements record.Store, by one command that is sent once.
//
// A swap from version 0 that matches nothing inserts, which the index of _id refuses if the record exists. A
// primary that has been replaced may report a conflict from its old data; that changes nothing, and the read that
// follows fails there. The whole document is replaced, so that the event of the change stream contains it.
func (s *store) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	d, err := s.modify(withoutSession(ctx), atVersion(key, old), newDocument(key, next), old.Version == 0, bson.M{"now": "$$NOW"})
	switch {
	case old.Version == 0 && hasCode(err, codeDuplicateKey):
		return record.Record{}, false, nil
	case err != nil || d == nil:
		return record.Record{}, false, s.classify(err)
	}
	return record.Record{Now: d.Now}, true, nil
}

// atVersion returns the filter for the document of key, if that still has the version of r.
func atVersion(key string, r record.Record) bson.M {
	return bson.M{"_id": idOf(key), "version": int64(r.Version)}
}

// SwapAll implements record.Batcher. The server only counts the updates that have matched. If some have
// not, a read shows which documents are now what their swap would store; an old result only causes retries.
func (s *store) SwapAll(ctx context.Context, swaps []record.Exchange) (done []bool, _ time.Time, _ error) {
	ctx = withoutSession(ctx)
	for batch := range slices.Chunk(swaps, maxBatch) {
		var keys []string
		var updates []bson.M
		for _, x := range batch {
			keys = append(keys, x.Key)
			updates = append(updates, bson.M{"q": atVersion(x.Key, x.Old), "u": newDocument(x.Key, x.Next)})
		}
		reply, err := s.write(ctx, "update", bson.D{{Key: "updates", Value: updates}, {Key: "ordered", Value: false}})
		if err != nil {
			return nil, time.Time{}, s.classify(err)
		}
		if count(reply) == len(batch) {
			done = append(done, slices.Repeat([]bool{true}, len(batch))...)
			continue
		}
		stored, err := s.findKeys(ctx, keys)
		if err != nil {
			return nil, time.Time{}, err
		}
		for _, x := range batch {
			done = append(done, stored[x.Key].Version == x.Next.Version && bytes.Equal(stored[x.Key].Value, x.Next.Value))
		}
	}
	return done, time.Time{}, nil
}

// List implements record.Lister.
func (s *store) List(ctx context.Context, prefix string) (map[string]record.Record, error) {
	return s.find(withoutSession(ctx), bson.M{
		"_id":   bson.M{"$gte": idOf(prefix), "$lt": idOf(prefix) + afterAllBytes},
		"$or":   bson.A{bson.M{"_id": bson.M{"$lt": record.InternalKeys}}, bson.M{"_id": bson.M{"$gte": record.InternalKeys + afterAllBytes}}},
		"value": bson.M{"$gt": []byte{}},
	}, 0)
}

// Scan implements record.Scanner.
func (s *store) Scan(ctx context.Context, after string, below uint64) (map[string]record.Record, error) {
	return s.find(withoutSession(ctx), bson.M{
		"_id":     bson.M{"$gt": idOf(after)},
		"value":   bson.M{"$gt": []byte{}},
		"version": bson.M{"$lt": int64(below)},
	}, maxBatch)
}

// Sweep implements record.Sweeper. It also deletes the documents that reads have created, which are no
// records and so do not count.
//
// It deletes in batches, so that a sweep that is cut short reports its progress, and is continued.
func (s *store) Sweep(ctx context.Context, below uint64) (n int, _ error) {
	ctx = withoutSession(ctx)
	deleteAll := func(filter bson.M) (int, error) {
		reply, err := s.write(ctx, "delete", bson.D{{Key: "deletes", Value: bson.A{bson.M{"q": filter, "limit": 0}}}})
		if err != nil {
			return 0, s.classify(err)
		}
		return count(reply), nil
	}
	unused := func(ids bson.M) bson.M {
		return bson.M{"_id": ids, "value": []byte{}, "version": bson.M{"$gt": 0, "$lt": int64(below)}}
	}
	for after := ""; ; {
		page, err := s.find(ctx, unused(bson.M{"$gt": after}), maxBatch)
		if err != nil {
			return n, err
		}
		if len(page) == 0 {
			break
		}
		last := idOf(slices.Max(slices.Collect(maps.Keys(page))))
		deleted, err := deleteAll(unused(bson.M{"$gt": after, "$lte": last}))
		if err != nil {
			return n, err
		}
		n += deleted
		after = last
	}
	_, err := deleteAll(bson.M{"value": []byte{}, "version": 0})
	return n, err
}
