package locks

import (
	"context"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/etcd/internal/conn"
)

// exportText names one version of one key. The final dot reveals a text that was cut off.
func exportText(id string, revision int64) string { return fmt.Sprintf("%s %d.", id, revision) }

func parseExportText(text string) (id string, revision int64, ok bool) {
	_, err := fmt.Sscanf(text, "%s %d", &id, &revision)
	return id, revision, err == nil && isID(id) && revision > 0 && text == exportText(id, revision)
}

// Export implements driver.PortableClaim. The key stays on the provider's lease, which the engine
// has just renewed. After one lease duration it becomes an orphan, and is deleted. If the provider
// is closed before that, it lets the lease expire instead of revoking it. No further move of
// the key begins, but one may be in flight.
func (c *claim) Export() string {
	c.m.mu.Lock()
	defer c.m.mu.Unlock()
	c.exportedUntil = time.Now().Add(c.duration)
	if c.ownLease {
		c.lease.end(nil)
	}
	return exportText(c.id.text, c.stored.ModRevision)
}

// ForFixedTime implements driver.FixedTimed. On a shared lease the key would be renewed with the others, and could
// stay for twice the time. So the claim gets a lease of its own, which is left to expire after the export, and
// revoked if the attempt fails.
func (c *Claimer) ForFixedTime(d time.Duration) (driver.Claimer, error) {
	with := *c
	with.duration = max(d, time.Second)
	with.ownLease = true
	return fixedTimeClaimer{&with}, LeaseOption(nil).Check(with.duration)
}

// A fixedTimeClaimer reads before it attempts, because most of its attempts are refused, and a lease costs two writes.
type fixedTimeClaimer struct{ *Claimer }

// Claim implements driver.Claimer.
func (c fixedTimeClaimer) Claim(ctx context.Context) (driver.Claim, error) {
	if err := c.m.cfg.Keys.check(c.kind, c.name); err != nil {
		return nil, err
	}
	reply, err := c.m.conn.Get(ctx, c.prefix, clientv3.WithPrefix())
	if err != nil {
		return nil, err
	}
	if q := newQueue(c.prefix, reply.Kvs); len(q) > 0 {
		return nil, q.heldError(c.kind)
	}
	return c.Claimer.Claim(ctx)
}

// Import implements driver.Portable. It overwrites the exported key, and so moves it to this
// provider's lease. The key keeps its place in the queue and gets a new modification revision, so
// other imports, the exporter's late writes and its deletion of orphans all fail their conditions.
// If a move has changed the revision since the export, the import names the new one.
func (c *Claimer) Import(ctx context.Context, text string) (driver.Claim, error) {
	id, revision, ok := parseExportText(text)
	if !ok {
		return nil, fmt.Errorf("%w: the text is no exported hold of a lock on etcd", core.ErrInvalid)
	}
	info := c.info()
	info.Immediate, info.Import = true, newID()
	value := info.encode()
	return c.attempt(ctx, func() keyID { return keyID{text: id} }, func(cl *claim) error {
		cl.deleteOnlyIf = []clientv3.Cmp{clientv3.Compare(clientv3.Value(cl.key), "=", value)}
		take := func(revision int64) (conn.Result, error) {
			return cl.put(ctx, conn.Write{
				Key:  cl.key,
				If:   []clientv3.Cmp{unchanged(cl.key, revision)},
				Then: []clientv3.Op{clientv3.OpPut(cl.key, value, clientv3.WithLease(cl.grant.id), clientv3.WithPrevKV())},
				Else: []clientv3.Op{clientv3.OpGet(cl.key)},
			})
		}
		result, err := take(revision)
		for err == nil && !result.Succeeded {
			kvs := result.Responses[0].GetResponseRange().Kvs
			if len(kvs) == 0 || !(&entry{KeyValue: kvs[0]}).movedSince(revision) {
				break
			}
			result, err = take(kvs[0].ModRevision)
		}
		if err != nil {
			return err
		}
		var stored *mvccpb.KeyValue
		if result.Succeeded {
			stored = cl.written(value, result.Responses[0].GetResponsePut().PrevKv.CreateRevision, result.Revision)
		} else { // An earlier attempt of this request may have succeeded.
			kvs := result.Responses[0].GetResponseRange().Kvs
			if len(kvs) == 0 || string(kvs[0].Value) != value {
				cl.detach(core.ErrReleased)
				return errKeyDeleted
			}
			stored = kvs[0]
		}
		cl.setStored(stored, result)
		cl.token = cl.entry().token(c.kind, stored.ModRevision)
		cl.deleteOnlyIf = []clientv3.Cmp{createdAt(cl.key, cl.created)}
		return nil
	})
}
