package lua

import "slices"

// borrowedBytes is a borrowed table with its entry in the outer one.
const borrowedBytes = tableBytes + 2*entryBytes

// loan is one call of Borrow.
type loan struct {
	state *State
	bytes int
}

// borrowing is the state of a table that has not been changed since it was borrowed.
type borrowing struct {
	loan *loan
	// inner has the copy of each table among the values that has been read.
	inner map[*Table]*Table
}

// Borrow returns a deep copy of a frozen table, whose keys must not be tables. The cost does not depend on the table's size: a table
// within it is copied when it is first changed. bytes is the memory that the original counts as while the state can reach the copy;
// 0 if the original outlives the state anyway.
func (s *State) Borrow(original *Table, bytes int) *Table {
	s.Alloc(bytes)
	return (&loan{s, bytes}).copyOf(original)
}

func (l *loan) copyOf(original *Table) *Table {
	l.state.Alloc(borrowedBytes)
	t := *original
	t.frozen, t.shared, t.borrowed = false, false, &borrowing{loan: l}
	return &t
}

// own returns what a script gets for one of the table's values.
func (t *Table) own(v Value) Value {
	if t.borrowed == nil {
		return v
	}
	return t.borrowed.own(v)
}

func (b *borrowing) own(v Value) Value {
	original, isTable := v.(*Table)
	if !isTable {
		return v
	}
	if b.inner[original] == nil {
		if b.inner == nil {
			b.inner = map[*Table]*Table{}
		}
		b.inner[original] = b.loan.copyOf(original)
	}
	return b.inner[original]
}

// detach gives a borrowed table storage of its own. Keys keep their positions, so a traversal can continue.
func (s *State) detach(t *Table) {
	s.Step(len(t.array) + len(t.entries))
	s.Alloc(cap(t.array)*valueBytes + cap(t.entries)*entryBytes)
	array := append(make([]Value, 0, cap(t.array)), t.array...)
	for i, v := range array {
		array[i] = t.own(v)
	}
	entries := append(make([]entry, 0, cap(t.entries)), t.entries...)
	for i, e := range entries {
		entries[i].value = t.own(e.value)
	}
	t.array, t.entries, t.index, t.borrowed = array, entries, slices.Clone(t.index), nil
}
