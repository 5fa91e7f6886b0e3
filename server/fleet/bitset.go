package fleet

import (
	"iter"
	"math/bits"
	"slices"
)

// bitset is a set of small numbers, in the layout of DataPlaneSet.words.
type bitset []uint64

func (s bitset) has(i int) bool { return i/64 < len(s) && s[i/64]&(1<<(i%64)) != 0 }

func (s bitset) empty() bool { return !slices.ContainsFunc(s, func(w uint64) bool { return w != 0 }) }

func (s *bitset) add(i int) {
	for len(*s) <= i/64 {
		*s = append(*s, 0)
	}
	(*s)[i/64] |= 1 << (i % 64)
}

func (s bitset) remove(i int) {
	if i/64 < len(s) {
		s[i/64] &^= 1 << (i % 64)
	}
}

func (s bitset) removeAll(o bitset) {
	for i := range min(len(s), len(o)) {
		s[i] &^= o[i]
	}
}

// intersection returns a new set.
func (s bitset) intersection(o bitset) bitset {
	out := make(bitset, min(len(s), len(o)))
	for i := range out {
		out[i] = s[i] & o[i]
	}
	return out
}

// union adds the elements of o and returns the result, like append.
func (s bitset) union(o bitset) bitset {
	for i := range min(len(s), len(o)) {
		s[i] |= o[i]
	}
	return append(s, o[min(len(s), len(o)):]...)
}

func (s bitset) len() (n int) {
	for _, w := range s {
		n += bits.OnesCount64(w)
	}
	return n
}

func (s bitset) all() iter.Seq[int] {
	return func(yield func(int) bool) {
		for i, w := range s {
			for ; w != 0; w &= w - 1 {
				if !yield(64*i + bits.TrailingZeros64(w)) {
					return
				}
			}
		}
	}
}
