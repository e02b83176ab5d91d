package holds

import (
	"maps"
	"slices"
	"sync"
)

// A Multimap maps a key to several values. It is safe for concurrent use, and its zero value is
// empty.
type Multimap[K, V comparable] struct {
	mu sync.Mutex
	m  map[K][]V
}

// Add adds a value, and returns a function that removes it.
func (m *Multimap[K, V]) Add(key K, v V) (remove func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.m == nil {
		m.m = make(map[K][]V)
	}
	m.m[key] = append(m.m[key], v)
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.m[key] = slices.DeleteFunc(m.m[key], func(x V) bool { return x == v }); len(m.m[key]) == 0 {
			delete(m.m, key)
		}
	}
}

// Get returns a copy of the values of a key, oldest first.
func (m *Multimap[K, V]) Get(key K) []V {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.m[key])
}

// All returns a copy of all values.
func (m *Multimap[K, V]) All() []V {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Concat(slices.Collect(maps.Values(m.m))...)
}
