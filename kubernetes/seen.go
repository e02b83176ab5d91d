package kubernetes

import (
	"bytes"
	"encoding/json"
	"sync"
)

// maxSeen is the most Leases that a store keeps whole.
const maxSeen = 1024

// seenLeases has the last reply for each Lease, so that an update needs no read. A resourceVersion never stands for
// two contents, so a kept Lease is exactly what the read would return, or else the update conflicts.
type seenLeases struct {
	mu     sync.Mutex
	byName map[string]seenLease
}

type seenLease struct {
	resourceVersion string
	text            []byte // JSON
}

// put keeps a Lease. If there are too many, it forgets the others, which costs each of them a read.
func (s *seenLeases) put(name string, l seenLease) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byName == nil || len(s.byName) > maxSeen {
		s.byName = make(map[string]seenLease)
	}
	s.byName[name] = l
}

// get returns that version of a Lease, or nil.
func (s *seenLeases) get(name, resourceVersion string) (object map[string]any) {
	s.mu.Lock()
	l := s.byName[name]
	s.mu.Unlock()
	if l.resourceVersion != resourceVersion || json.Unmarshal(l.text, &object) != nil {
		return nil
	}
	return object
}

// A leaseKeeper decodes a Lease, and adds its text to seen.
type leaseKeeper struct {
	lease *lease
	seen  *seenLeases
}

// UnmarshalJSON implements [json.Unmarshaler].
func (k *leaseKeeper) UnmarshalJSON(text []byte) error {
	err := json.Unmarshal(text, k.lease)
	if err == nil {
		k.seen.put(k.lease.Metadata.Name, seenLease{k.lease.Metadata.ResourceVersion, bytes.Clone(text)})
	}
	return err
}
