package holds

import (
	"maps"
	"slices"
	"sync"
)

// A Multimap maps a key to several values. It is safe for concurrent use, and its zero value is
// empty.
type Multimap[K, V comparable] struct {
	mu     sync.Mutex
	values map[K][]V
}

// Add adds a value, and returns a function that removes it.
func (m *Multimap[K, V]) Add(key K, v V) (remove func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.values == nil {
		m.values = make(map[K][]V)
	}
	m.values[key] = append(m.values[key], v)
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.values[key] = slices.DeleteFunc(m.values[key], func(x V) bool { return x == v })
		if len(m.values[key]) == 0 {
			delete(m.values, key)
		}
	}
}

// Get returns a copy of the values of a key, oldest first.
func (m *Multimap[K, V]) Get(key K) []V {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.values[key])
}

// All returns a copy of all values.
func (m *Multimap[K, V]) All() []V {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Concat(slices.Collect(maps.Values(m.values))...)
}
