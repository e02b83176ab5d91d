package mongodb

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/distlock/distlock-go/core/record"
)

const (
	// maxAwait is how long the server keeps a request for events open if there are none.
	maxAwait = time.Second

	// watchTimeout bounds the commands of a stream, none of which waits for a disk or a majority. It does not
	// grow with the lease: waiters poll once a stream has failed, but sleep for as long as a command hangs.
	watchTimeout = 5 * time.Second
)

// errSharded says why no stream is opened through a mongos. The mongos sorts the events of all shards and of the
// config server, so it reports a write only when each of them has written something later. An idle one does
// that every 10 s.
var errSharded = errors.New("the change streams of a sharded cluster are slower than polling")

// A watchingStore is a store that implements record.Watcher. All watches share one change stream, which
// the first one opens and the last one closes.
type watchingStore struct {
	*store
	sharded atomic.Bool // the server is a mongos

	mu     sync.Mutex
	stream *stream // the stream that new watches join, or nil
}

// A stream is a change stream on the whole collection, and the watches that it serves.
type stream struct {
	ctx    context.Context // ends with the stream
	cancel context.CancelFunc
	opened chan struct{} // closed when every later write will be reported
	ended  chan struct{} // closed when err is set and the goroutine has nothing left to do
	err    error

	cursor   atomic.Int64 // its ID at the server, once it is open
	stopping atomic.Bool

	// watches has, by key, a channel for each watch, with the latest record that the watch has not
	// taken yet. It is guarded by watchingStore.mu.
	watches map[string][]chan record.Record
}

// Watch implements record.Watcher. It reads the record after the stream is open, so that each write
// is in the reply or in a later event. Events carry only writes that a majority has committed.
//
// In a sharded cluster it returns nil at once, so that waiters poll and the observer gets no event.
func (s *watchingStore) Watch(ctx context.Context, key string, _ record.Record, changed func(record.Record)) error {
	if s.sharded.Load() {
		return nil
	}
	latest := make(chan record.Record, 1)
	st := s.subscribe(key, latest)
	defer s.unsubscribe(st, key, latest)
	for opened := st.opened; ; {
		select {
		case <-opened:
			opened = nil
			r, err := s.readFor(ctx, st, key)
			if err != nil && st.ctx.Err() != nil {
				continue // The stream's own error says why.
			} else if err != nil {
				return err
			}
			changed(record.Record{Version: r.Version, Value: r.Value})
		case r := <-latest:
			changed(r)
		case <-st.ended:
			return st.err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// readFor reads a record, unless the stream ends first. A read waits for a majority, so its limit follows the lease.
func (s *watchingStore) readFor(ctx context.Context, st *stream, key string) (record.Record, error) {
	ctx, cancel := context.WithTimeout(ctx, max(s.lease/3, watchTimeout))
	defer cancel()
	defer context.AfterFunc(st.ctx, cancel)()
	return s.Read(ctx, key)
}

// subscribe adds a watch to the current stream, which it starts if there is none.
func (s *watchingStore) subscribe(key string, latest chan record.Record) *stream {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stream == nil {
		ctx, cancel := context.WithCancel(context.Background())
		st := &stream{ctx: ctx, cancel: cancel, opened: make(chan struct{}), ended: make(chan struct{}), watches: make(map[string][]chan record.Record)}
		s.stream = st
		go func() {
			defer cancel()
			defer close(st.ended)
			st.err = s.classify(s.receive(ctx, st))
			s.mu.Lock()
			defer s.mu.Unlock()
			s.detach(st)
		}()
	}
	s.stream.watches[key] = append(s.stream.watches[key], latest)
	return s.stream
}

// unsubscribe removes a watch. After the last one it ends the stream, and waits for its goroutine.
func (s *watchingStore) unsubscribe(st *stream, key string, latest chan record.Record) {
	s.mu.Lock()
	st.watches[key] = slices.DeleteFunc(st.watches[key], func(c chan record.Record) bool { return c == latest })
	if len(st.watches[key]) == 0 {
		delete(st.watches, key)
	}
	last := len(st.watches) == 0
	if last {
		s.detach(st)
	}
	s.mu.Unlock()
	if last {
		s.stop(st)
	}
}

// stop ends a stream, and waits for its goroutine. It lets the server end the request for events: if that
// were cancelled, the driver would close its connection, and leave the cursor open at the server.
func (s *watchingStore) stop(st *stream) {
	st.stopping.Store(true)
	ctx, cancel := context.WithTimeout(st.ctx, cleanupTimeout)
	defer cancel()
	id := st.cursor.Load()
	if id != 0 && s.db.RunCommand(ctx, bson.D{{Key: "killCursors", Value: s.collection.Name()}, {Key: "cursors", Value: bson.A{id}}}).Err() == nil {
		<-ctx.Done() // The end of the stream ends ctx too.
	}
	st.cancel()
	<-st.ended
}

// detach keeps new watches from joining a stream. The caller holds s.mu.
func (s *watchingStore) detach(st *stream) {
	if s.stream == st {
		s.stream = nil
	}
}

// receive opens the change stream and publishes its events. It returns nil in a sharded cluster, and if
// the stream should simply be opened again: after the collection was dropped, or after an election.
//
// A cursor outlives its server's time as primary, and stays silent if that server is cut off from the
// others. So whenever the stream has been idle for maxAwait, receive checks that the primary is the same.
func (s *watchingStore) receive(ctx context.Context, st *stream) error {
	events, election, err := s.open(ctx)
	if errors.Is(err, errSharded) {
		s.sharded.Store(true)
		return nil
	} else if err != nil {
		return err
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
		_ = events.Close(ctx) // An idle cursor expires on the server.
	}()
	st.cursor.Store(events.ID())
	close(st.opened)
	for !st.stopping.Load() {
		if more, err := s.receiveOne(ctx, st, events, election); !more {
			return err
		}
		st.cursor.Store(events.ID()) // The driver opens another cursor after some errors.
	}
	return nil
}

// open returns a change stream, and the election that has made its server the primary, or an earlier one.
func (s *watchingStore) open(ctx context.Context) (*mongo.ChangeStream, bson.ObjectID, error) {
	ctx, cancel := context.WithTimeout(ctx, watchTimeout)
	defer cancel()
	primary, err := s.hello(ctx)
	if err == nil && primary.isSharded() {
		err = errSharded
	}
	if err != nil {
		return nil, bson.ObjectID{}, err
	}
	pipeline := []bson.M{
		{"$match": bson.M{"updateDescription.updatedFields." + readsField: bson.M{"$exists": false}, "fullDocument.version": bson.M{"$ne": 0}}}, // no reads
		{"$project": bson.M{"documentKey": 1, "fullDocument": 1}},
	}
	events, err := s.collection.Watch(ctx, pipeline, options.ChangeStream().SetMaxAwaitTime(maxAwait))
	return events, primary.ElectionID, err
}

// receiveOne waits for one event, for up to maxAwait, and reports whether the stream is still usable.
func (s *watchingStore) receiveOne(ctx context.Context, st *stream, events *mongo.ChangeStream, election bson.ObjectID) (more bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, watchTimeout)
	defer cancel()
	if events.TryNext(ctx) {
		s.publish(st, events.Current)
		return true, nil
	}
	if events.Err() != nil || events.ID() == 0 {
		return false, events.Err()
	}
	primary, err := s.hello(ctx)
	return err == nil && primary.ElectionID == election, err
}

// publish passes an event to the watches of its key. An event without a usable document, such as a delete,
// becomes the zero record, for which the provider reads the document.
func (s *watchingStore) publish(st *stream, event bson.Raw) {
	id, _ := event.Lookup("documentKey", "_id").StringValueOK()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, latest := range st.watches[keyOf(id)] {
		var d document
		if event.Lookup("fullDocument").Unmarshal(&d) != nil {
			d = document{}
		}
		select {
		case <-latest:
		default:
		}
		latest <- d.record() // Nobody else sends, so there is room.
	}
}
