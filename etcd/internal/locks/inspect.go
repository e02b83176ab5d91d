package locks

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
)

// An object is a queue with its name.
type object struct {
	kind  core.Kind
	name  string
	queue queue
}

func kinds() []core.Kind { return []core.Kind{core.KindLock, core.KindRWLock, core.KindSemaphore} }

func (m *Manager) read(ctx context.Context, kind core.Kind, name string) (object, error) {
	o := object{kind: kind, name: name}
	if m.cfg.Keys.check(kind, name) != nil {
		return o, nil //nolint:nilerr // There can be no such lock, and the keys belong to another object.
	}
	prefix := m.cfg.Keys.prefix(kind, name)
	reply, err := m.conn.Get(ctx, prefix, clientv3.WithPrefix())
	if err == nil {
		o.queue = newQueue(prefix, reply.Kvs)
	}
	return o, err
}

// Inspect returns the objects of a name that are in use.
func (m *Manager) Inspect(ctx context.Context, name string) ([]core.Status, error) {
	var objects []object
	for _, kind := range kinds() {
		o, err := m.read(ctx, kind, name)
		if err != nil {
			return nil, err
		}
		objects = append(objects, o)
	}
	return m.describe(ctx, objects)
}

// List returns the objects in use whose names begin with prefix.
func (m *Manager) List(ctx context.Context, prefix string) ([]core.Status, error) {
	var objects []object
	for _, kind := range kinds() {
		list := m.listFolder
		if m.cfg.Keys.isRaw(kind, "") {
			list = m.listRaw
		}
		found, err := list(ctx, kind, prefix)
		if err != nil {
			return nil, err
		}
		objects = append(objects, found...)
	}
	objects = slices.DeleteFunc(objects, func(o object) bool { return driver.IsInternalName(o.name) || driver.CheckName(o.name) != nil })
	slices.SortStableFunc(objects, func(a, b object) int { return strings.Compare(a.name, b.name) })
	return m.describe(ctx, objects)
}

// scan reads the keys with a prefix that look like attempts, by the part before their ids.
func (m *Manager) scan(ctx context.Context, prefix string, opts ...clientv3.OpOption) (map[string][]*mvccpb.KeyValue, error) {
	reply, err := m.conn.Get(ctx, prefix, append(opts, clientv3.WithPrefix())...)
	if err != nil {
		return nil, err
	}
	groups := make(map[string][]*mvccpb.KeyValue)
	for _, kv := range reply.Kvs {
		if object, id := splitKey(string(kv.Key)); isID(id) && strings.HasPrefix(object, prefix) {
			groups[object] = append(groups[object], kv)
		}
	}
	return groups, nil
}

func (m *Manager) listFolder(ctx context.Context, kind core.Kind, prefix string) (objects []object, err error) {
	folder := m.cfg.Keys.folder(kind)
	groups, err := m.scan(ctx, folder+escape(prefix))
	for path, kvs := range groups {
		escaped := strings.TrimPrefix(path, folder)
		if strings.Contains(escaped, "/") { // The keys are those of a namespace inside this one.
			continue
		}
		name := unescape(escaped)
		objects = append(objects, object{kind, name, newQueue(m.cfg.Keys.prefix(kind, name), kvs)})
	}
	return objects, err
}

// listRaw scans without values first, because the prefix may also cover the application's data.
func (m *Manager) listRaw(ctx context.Context, kind core.Kind, prefix string) (objects []object, err error) {
	groups, err := m.scan(ctx, prefix, clientv3.WithKeysOnly())
	if errors.Is(err, fs.ErrPermission) {
		return nil, errclass.New(core.Denied, fmt.Errorf("with raw names a listing reads all keys that begin with %q, which etcd denies to this user", prefix),
			"list a prefix that the user may read, or inspect one name")
	}
	for name := range groups {
		o, err := m.read(ctx, kind, name)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(o.queue, (*entry).isLock) {
			objects = append(objects, o)
		}
	}
	return objects, err
}

// describe returns the status of each object that is in use.
func (m *Manager) describe(ctx context.Context, objects []object) (all []core.Status, err error) {
	expiries := make(map[int64]time.Time)
	for _, o := range objects {
		if len(o.queue) == 0 {
			continue
		}
		status := core.Status{Name: o.name, Kind: o.kind, Limit: o.queue[0].info().Limit}
		holders := o.queue.holders()
		for _, e := range o.queue[:holders] {
			if _, known := expiries[e.Lease]; !known {
				reply, err := m.conn.TimeToLive(ctx, clientv3.LeaseID(e.Lease))
				if err != nil {
					return nil, err
				}
				expiries[e.Lease] = time.Now().Add(time.Duration(reply.TTL+1) * time.Second) // The TTL is rounded down.
			}
			holder := e.holder(o.kind)
			holder.Until = expiries[e.Lease]
			status.Holders = append(status.Holders, holder)
		}
		for _, e := range o.queue[holders:] {
			status.Waiters = append(status.Waiters, core.Waiter{Owner: e.info().Owner, Shared: e.info().Shared, Since: e.info().Since})
		}
		all = append(all, status)
	}
	return all, nil
}

// Break ends all holds on an object, and that on a semaphore's gate.
func (m *Manager) Break(ctx context.Context, kind core.Kind, name string) (int, error) {
	all := func(string) bool { return true }
	if kind == core.KindSemaphore {
		if _, err := m.BreakHolds(ctx, kindGate, name, all); err != nil {
			return 0, err
		}
	}
	return m.BreakHolds(ctx, kind, name, all)
}

// BreakHolds ends the holds whose IDs are selected, and returns their number. A hold that was
// imported meanwhile goes on.
func (m *Manager) BreakHolds(ctx context.Context, kind core.Kind, name string, selected func(id string) bool) (ended int, err error) {
	o, err := m.read(ctx, kind, name)
	for _, e := range o.queue[:o.queue.holders()] {
		if !selected(e.id()) {
			continue
		}
		if m.cfg.Keys.isRaw(kind, name) && !e.isLock() {
			return ended, fmt.Errorf("%w: the key %q is not a lock's, so it was not deleted; choose a name that the application's keys do not begin with",
				core.ErrInvalid, e.Key)
		}
		deleted, err := m.breakHold(ctx, e)
		if err != nil {
			return ended, err
		}
		if deleted {
			ended++
		}
	}
	return ended, err
}

// breakHold deletes the key of a hold, which it follows to other leases, and reports whether it may have done so.
// Each deletion names one version of the key, so a late one does nothing.
func (m *Manager) breakHold(ctx context.Context, e *entry) (deleted bool, err error) {
	for key, id := string(e.Key), e.id(); ; {
		w := deletion(key, unchanged(key, e.ModRevision))
		w.Else = []clientv3.Op{clientv3.OpGet(key)}
		result, err := m.batcher.Do(ctx, w)
		if err != nil || result.Succeeded {
			return err == nil, err
		}
		kvs := result.Responses[0].GetResponseRange().Kvs
		if len(kvs) > 0 {
			e = &entry{KeyValue: kvs[0]}
		}
		if len(kvs) == 0 || e.id() != id {
			return result.Attempts > 1, nil // An earlier attempt may have deleted the key.
		}
	}
}
