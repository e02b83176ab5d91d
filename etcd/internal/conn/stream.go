package conn

import (
	"context"
	"crypto/rand"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"
)

// A Stream is one gRPC stream for any number of watches. It stays with one member, even if that member
// hangs. It is not shared with the application, whose watches its errors would end.
type Stream struct {
	conn    *Conn
	history *History
	watcher clientv3.Watcher
	ctx     context.Context
	cancel  context.CancelFunc
}

// NewStream returns a stream for the events of one history, which the caller must close.
func NewStream(c *Conn, h *History) *Stream {
	s := &Stream{conn: c, history: h, watcher: c.Client.Watcher}
	if c.OwnsClient { // The client keeps a stream open whose watch was cancelled before the server confirmed it.
		s.watcher = clientv3.NewWatcher(c.Client)
	}
	// The client gives watches with the same metadata one stream.
	s.ctx, s.cancel = context.WithCancel(metadata.AppendToOutgoingContext(clientv3.WithRequireLeader(h.ctx), "distlock-watch", rand.Text()))
	return s
}

// Close ends all watches of the stream. It may be called more than once.
func (s *Stream) Close() {
	s.cancel()
	if s.conn.OwnsClient {
		_ = s.watcher.Close() // The error is that of a watch.
	}
}

// Deletions watches for deletions of keys. It calls receive without events once the watch has started, and
// then with the events of whole revisions. It returns when ctx ends, the stream is closed, or the watch fails, as
// after a compaction, or because its member has no leader or belongs to another cluster.
func (s *Stream) Deletions(ctx context.Context, key string, receive func([]*clientv3.Event), opts ...clientv3.OpOption) {
	watching, cancel := context.WithCancel(s.ctx)
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	for response := range s.watcher.Watch(watching, key, append(opts, clientv3.WithFilterPut(), clientv3.WithCreatedNotify())...) {
		switch n := len(response.Events); {
		case response.Err() != nil || !s.history.owns(watchHeader(&response)):
			return
		case n > 0:
			s.history.advance(response.Events[n-1].Kv.ModRevision)
			receive(response.Events)
		case response.Created:
			receive(nil)
		}
	}
}

// watchHeader returns the header of a response. The field is a struct in client 3.6, and a pointer from 3.7.
func watchHeader(response *clientv3.WatchResponse) *pb.ResponseHeader {
	var field any = &response.Header
	if pointer, ok := field.(**pb.ResponseHeader); ok {
		return *pointer
	}
	return field.(*pb.ResponseHeader)
}
