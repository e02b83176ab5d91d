package locks

import (
	"fmt"
	"strings"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// The folders of the namespace beside those of the three kinds.
const (
	kindGate  core.Kind = "gate"
	kindValue core.Kind = "value"
	kindLease core.Kind = "lease"
)

// Keys maps names to keys:
//
//	NAMESPACE/KIND/NAME/ID    an attempt on a lock, rwlock, semaphore or gate
//	NAMESPACE/value/NAME/     the value of a lock
//	NAMESPACE/lease/ID        an empty key on each etcd lease, whose deletion tells its process of a revocation
//	NAME/ID                   an attempt on a lock with a raw name
//
// In the namespace, "~" and "/" in a name are escaped as in a JSON pointer (RFC 6901). So no
// prefix contains another, and escaping keeps the prefixes of names.
type Keys struct {
	Namespace string
	Raw       bool
}

func (k Keys) isRaw(kind core.Kind, name string) bool {
	return k.Raw && kind == core.KindLock && !driver.IsInternalName(name)
}

// root returns what all keys of the namespace begin with.
func (k Keys) root() string { return k.Namespace + "/" }

// folder returns what the keys of a kind in the namespace begin with.
func (k Keys) folder(kind core.Kind) string { return k.root() + string(kind) + "/" }

// prefix returns what the keys of an object begin with.
func (k Keys) prefix(kind core.Kind, name string) string {
	if k.isRaw(kind, name) {
		return name + "/"
	}
	return k.folder(kind) + escape(name) + "/"
}

// leaseKey returns the key that lasts as long as an etcd lease.
func (k Keys) leaseKey(id int64) string { return fmt.Sprintf("%s%x", k.folder(kindLease), id) }

// check returns an error for a raw name that would share its keys with another object.
func (k Keys) check(kind core.Kind, name string) error {
	if k.isRaw(kind, name) && strings.HasPrefix(name, k.root()) {
		return fmt.Errorf("%w: a raw name must not begin with the namespace, %q", core.ErrInvalid, k.root())
	}
	return nil
}

func escape(name string) string {
	return strings.ReplaceAll(strings.ReplaceAll(name, "~", "~0"), "/", "~1")
}

func unescape(name string) string {
	return strings.ReplaceAll(strings.ReplaceAll(name, "~1", "/"), "~0", "~")
}

// splitKey splits the key of an attempt at its last slash.
func splitKey(key string) (object, id string) {
	i := strings.LastIndexByte(key, '/')
	return key[:max(i, 0)], key[i+1:]
}
