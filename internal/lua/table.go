package lua

import (
	"hash/maphash"
	"iter"
	"maps"
	"math"
	"math/bits"
	"slices"
)

// Table is a Lua table.
type Table struct {
	array   []Value // the keys 1 to len. The last value is not nil, and entries has no value for the key after it.
	entries []entry // the other keys, in insertion order. A deleted key stays until entries is full.
	index   []int32 // open addressing: 1 + a position in entries. Small tables have none.
	meta    *Table
	// borrowed is set while array, entries and index are those of a frozen table.
	borrowed *borrowing
	numeric  bool // entries has had a number as a key
	frozen   bool // scripts cannot change it
	shared   bool // it is frozen with all that it reaches, and belongs to no state
}

type entry struct{ key, value Value }

// maxUnindexed is the most entries that are searched one by one.
const maxUnindexed = 8

// hashSeed keeps clients from choosing keys that collide. It affects no result and no charge.
var hashSeed = maphash.MakeSeed()

// NewTable returns an empty table.
func (s *State) NewTable() *Table {
	s.Alloc(tableBytes)
	return &Table{}
}

// Len is the operator # without metamethods.
func (t *Table) Len() int { return len(t.array) }

// Meta returns the metatable, or nil.
func (t *Table) Meta() *Table { return t.meta }

// SetMeta sets the metatable of a table that is not frozen.
func (t *Table) SetMeta(m *Table) {
	if t.frozen {
		panic("lua: SetMeta on a frozen table") // vet:allow a mistake in a native, which Run recovers
	}
	t.meta = m
}

// Seal makes t read-only. Unlike with Freeze, the table stays its state's own, and what it reaches can still change.
func (t *Table) Seal() { t.frozen = true }

// Get is rawget. It charges only for the copy of a table within a borrowed one, and takes time in proportion to a key's length.
func (t *Table) Get(k Value) Value {
	if i := arrayIndex(k); uint(i) < uint(len(t.array)) {
		return t.own(t.array[i])
	}
	if i := t.find(k); i >= 0 {
		return t.own(t.entries[i].value)
	}
	return nil
}

// get is Get with a charge.
func (s *State) get(t *Table, k Value) Value {
	s.chargeKey(k)
	return t.Get(k)
}

func (s *State) chargeKey(k Value) {
	if text, ok := k.(string); ok {
		s.Step(len(text) / bytesPerStep)
	}
}

// arrayIndex returns the position that a key has in a long enough array, or -1.
func arrayIndex(k Value) int {
	if f, ok := k.(float64); ok && f >= 1 && f <= math.MaxInt32 && f == float64(int(f)) {
		return int(f) - 1
	}
	return -1
}

func hashKey(k Value) int {
	if text, ok := k.(string); ok {
		return int(maphash.String(hashSeed, text))
	}
	return int(maphash.Comparable(hashSeed, k))
}

// find returns the position of a key in entries, or -1.
func (t *Table) find(k Value) int {
	if k == nil {
		return -1
	}
	if t.index != nil {
		mask := len(t.index) - 1
		for h := hashKey(k); ; h++ {
			if i := int(t.index[h&mask]) - 1; i < 0 || t.entries[i].key == k {
				return i
			}
		}
	}
	text, isString := k.(string)
	for i := range t.entries {
		if key, ok := t.entries[i].key.(string); ok == isString && ((ok && key == text) || (!ok && t.entries[i].key == k)) {
			return i
		}
	}
	return -1
}

// Set is rawset. It raises an error for a frozen table, and for the keys nil and NaN.
func (s *State) Set(t *Table, k, v Value) {
	s.checkWritable(t)
	s.chargeKey(k)
	if i := arrayIndex(k); i == len(t.array) {
		s.Append(t, v)
	} else if uint(i) < uint(len(t.array)) {
		t.array[i] = v
		t.trim()
	} else if i := t.find(k); i >= 0 {
		t.entries[i].value = v
	} else if k == nil {
		s.fail("table index is nil")
	} else if f, ok := k.(float64); ok && math.IsNaN(f) {
		s.fail("table index is NaN")
	} else if v != nil {
		if ok {
			t.numeric, k = true, f+0 // -0 becomes 0
		}
		if len(t.entries) == cap(t.entries) {
			s.compact(t)
		}
		t.entries = append(t.entries, entry{k, v})
		t.addToIndex(len(t.entries) - 1)
	}
}

func (s *State) checkWritable(t *Table) {
	if t.frozen {
		chunk, line := s.Position()
		s.allocString(128)
		e := Error{Chunk: chunk, Line: line, Message: "attempt to change a read-only table; copy it, or use a table of your own"}
		s.Throw(e.Error())
	}
	if t.borrowed != nil {
		s.detach(t)
	}
}

func (t *Table) trim() {
	for len(t.array) > 0 && t.array[len(t.array)-1] == nil {
		t.array = t.array[:len(t.array)-1]
	}
}

// Append sets the key after Len.
func (s *State) Append(t *Table, v Value) {
	s.checkWritable(t)
	for v != nil {
		if len(t.array) == cap(t.array) {
			s.reserveArray(t, max(4, 2*len(t.array)))
		}
		t.array = append(t.array, v)
		if !t.numeric {
			return
		}
		// The keys that follow move to the array. next must not find their entries, even deleted ones.
		s.Step(4)
		if i := t.find(float64(len(t.array))); i >= 0 {
			t.entries[i] = entry{}
		}
		v = t.Get(float64(len(t.array) + 1))
	}
}

func (s *State) reserveArray(t *Table, size int) {
	s.Alloc((size - cap(t.array)) * valueBytes)
	t.array = append(make([]Value, 0, size), t.array...)
}

// compact drops the deleted entries, and leaves room for at least half as many as remain.
func (s *State) compact(t *Table) {
	size, live := cap(t.entries), 0
	s.Step(size)
	for _, e := range t.entries {
		if e.value != nil {
			s.chargeKey(e.key)
			live++
		}
	}
	if 3*live >= 2*size {
		size = max(4, 2*size)
	}
	s.reserveEntries(t, size)
}

func (s *State) reserveEntries(t *Table, size int) {
	s.Alloc((size - cap(t.entries)) * entryBytes)
	t.entries = slices.DeleteFunc(t.entries, func(e entry) bool { return e.value == nil })
	clear(t.index)
	if size > cap(t.entries) {
		t.entries = append(make([]entry, 0, size), t.entries...)
		if size > maxUnindexed {
			t.index = make([]int32, 1<<bits.Len(uint(size+size/2)))
		}
	}
	for i := range t.entries {
		t.addToIndex(i)
	}
}

func (t *Table) addToIndex(i int) {
	if t.index == nil {
		return
	}
	mask := len(t.index) - 1
	h := hashKey(t.entries[i].key)
	for t.index[h&mask] != 0 {
		h++
	}
	t.index[h&mask] = int32(i + 1)
}

// Clear removes all keys, and keeps the metatable.
func (s *State) Clear(t *Table) {
	s.checkWritable(t)
	s.Step((len(t.array) + cap(t.entries)) / valuesPerStep)
	clear(t.array)
	clear(t.entries)
	clear(t.index)
	t.array, t.entries = t.array[:0], t.entries[:0]
}

// cursor is a position in a traversal.
type cursor struct{ array, entry int }

// advance returns the next key and its value, or nil at the end.
func (s *State) advance(t *Table, c *cursor) (key, value Value) {
	for ; c.array < len(t.array); c.array++ {
		s.Step(1)
		if value = t.array[c.array]; value != nil {
			c.array++
			return number(c.array), t.own(value)
		}
	}
	for c.array = math.MaxInt; c.entry < len(t.entries); c.entry++ {
		s.Step(1)
		if e := t.entries[c.entry]; e.value != nil {
			c.entry++
			return e.key, t.own(e.value)
		}
	}
	return nil, nil
}

func (s *State) next(t *Table, k Value) (key, value Value) {
	s.chargeKey(k)
	c := cursor{array: arrayIndex(k) + 1}
	if k != nil && (c.array == 0 || c.array > len(t.array)) {
		if i := t.find(k); i >= 0 {
			c = cursor{math.MaxInt, i + 1}
		} else if c.array == 0 || c.array > cap(t.array) { // the array shrinks when a traversal clears its end
			s.fail("invalid key to 'next'")
		}
	}
	return s.advance(t, &c)
}

// All iterates in the order of pairs: the array part, then the other keys in insertion order. It charges steps.
func (s *State) All(t *Table) iter.Seq2[Value, Value] {
	return func(yield func(Value, Value) bool) {
		for c := (cursor{}); ; {
			if k, v := s.advance(t, &c); k == nil || !yield(k, v) {
				return
			}
		}
	}
}

// Library returns a table that is charged to no budget, with its keys in sorted order. A member that is a
// Native, or a func of that signature, becomes a function with the name of its key.
func Library(members map[string]Value) *Table {
	s := &State{Steps: math.MaxInt, Bytes: math.MaxInt}
	t := s.NewTable()
	for _, name := range slices.Sorted(maps.Keys(members)) {
		switch member := members[name].(type) {
		case Native:
			s.Set(t, name, NewFunction(name, member))
		case func(*State, []Value) []Value:
			s.Set(t, name, NewFunction(name, member))
		default:
			s.Set(t, name, member)
		}
	}
	return t
}

// Freeze makes t read-only and safe for concurrent use, with all that it reaches: keys, values, metatables,
// and the upvalues and globals of closures. Assigning to a frozen table calls __newindex, or raises an error.
func Freeze(t *Table) *Table {
	for pending := []Value{t}; len(pending) > 0; {
		v := pending[len(pending)-1]
		pending = pending[:len(pending)-1]
		switch v := v.(type) {
		case *Table:
			if v != nil && !v.shared {
				v.frozen, v.shared = true, true
				pending = append(append(pending, v.meta), v.array...)
				for _, e := range v.entries {
					pending = append(pending, e.key, e.value)
				}
			}
		case *Userdata:
			pending = append(pending, v.Meta, v.Kept)
		case *Function:
			pending = append(pending, v.globals)
			for _, c := range v.upvalues {
				if !c.frozen {
					c.frozen = true
					pending = append(pending, c.value)
				}
			}
		}
	}
	return t
}
