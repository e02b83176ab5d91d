package roster

import (
	"crypto/sha256"
	"encoding/binary"
	"iter"
	"math"
	"math/bits"
)

// MaxMembers is the number of member IDs. They begin at 0.
const MaxMembers = 512

// IDs is a set of member IDs.
type IDs [MaxMembers / 8]byte

// Has reports whether id is in the set. A negative ID never is.
func (s *IDs) Has(id int) bool { return id >= 0 && s[id/8]&(1<<(id%8)) != 0 }

// Add adds id to the set.
func (s *IDs) Add(id int) { s[id/8] |= 1 << (id % 8) }

// Remove removes id from the set.
func (s *IDs) Remove(id int) { s[id/8] &^= 1 << (id % 8) }

// Len returns the size of the set.
func (s *IDs) Len() (n int) {
	for _, b := range s {
		n += bits.OnesCount8(b)
	}
	return n
}

// rank returns how many IDs of the set come before id, in an order that the hash selects.
func (s *IDs) rank(id int, order Hash) (n int) {
	mask := int(order % MaxMembers)
	for other := range s.All() {
		if other^mask < id^mask {
			n++
		}
	}
	return n
}

// All yields the IDs in ascending order.
func (s *IDs) All() iter.Seq[int] { return s.After(-1) }

// After yields the IDs other than id, as a ring: first the greater ones, and then the smaller ones.
func (s *IDs) After(id int) iter.Seq[int] {
	return func(yield func(int) bool) {
		for step := 1; step <= MaxMembers; step++ {
			next := (id + step) % MaxMembers
			if next != id && s.Has(next) && !yield(next) {
				return
			}
		}
	}
}

// A Filter is a set of partitions as a Bloom filter with one hash function. It has a fixed size, and means the
// same to members with different lists. It may seem to contain partitions that were never added.
type Filter [240]byte

// A Hash stands for the name of a partition.
type Hash uint64

// HashOf returns the hash of a partition's name. The sum of such hashes identifies a list, in any order.
func HashOf(name string) Hash {
	sum := sha256.Sum256([]byte(name))
	return Hash(binary.BigEndian.Uint64(sum[:]))
}

// Has reports whether the partition may be in the set.
func (f *Filter) Has(h Hash) bool { return f[h/8%Hash(len(f))]&(1<<(h%8)) != 0 }

// Add adds a partition to the set.
func (f *Filter) Add(h Hash) { f[h/8%Hash(len(f))] |= 1 << (h % 8) }

// Merge adds the partitions of other to the set.
func (f *Filter) Merge(other Filter) {
	for i, b := range other {
		f[i] |= b
	}
}

// IsEmpty reports whether nothing was added.
func (f *Filter) IsEmpty() bool { return *f == Filter{} }

// EstimateLen returns about how many partitions were added. Two can share a bit, so the result is often off by one or
// by a few percent. It is at most about 14,500.
func (f *Filter) EstimateLen() int {
	const size = 8 * float64(len(f))
	unset := 0
	for _, b := range f {
		unset += bits.OnesCount8(^b)
	}
	return int(math.Round(size * math.Log(size/float64(max(unset, 1)))))
}
