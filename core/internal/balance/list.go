package balance

import "github.com/distlock/distlock-go/core/internal/roster"

// MaxPartitions limits the length of a list.
const MaxPartitions = 20_000

// A Partition is one name of a list.
type Partition struct {
	Name string
	hash roster.Hash
}

// A List is the partitions that one member knows. It never changes.
type List struct {
	sorted []Partition
	index  map[Partition]int // the position in sorted
	hash   roster.Hash       // of the whole list
}

// NewList returns the list of the names, which must be sorted and distinct.
func NewList(names []string) *List {
	list := &List{index: make(map[Partition]int, len(names))}
	for i, name := range names {
		p := Partition{name, roster.HashOf(name)}
		list.sorted = append(list.sorted, p)
		list.index[p] = i
		list.hash += p.hash
	}
	return list
}

func (l *List) has(p Partition) bool {
	_, ok := l.index[p]
	return ok
}

// matching returns the partitions that may be in the filter.
func (l *List) matching(filter roster.Filter) (found []Partition) {
	if filter.IsEmpty() { // So it is at rest.
		return nil
	}
	for _, p := range l.sorted {
		if filter.Has(p.hash) {
			found = append(found, p)
		}
	}
	return found
}
