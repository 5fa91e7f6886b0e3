package lua

var tableLibrary = Freeze(Library(map[string]Value{
	"concat": tableConcat, "insert": tableInsert, "remove": tableRemove, "move": tableMove, "sort": tableSort,
	"maxn": tableMaxn, "foreach": tableForeach, "foreachi": tableForeachi, "unpack": baseUnpack,
	"getn": func(s *State, args []Value) []Value { return s.Return(number(s.CheckTable(args, 0).Len())) },
	"new":  func(s *State, _ []Value) []Value { return s.Return(s.NewTable()) },
	"clear": func(s *State, args []Value) []Value {
		s.Clear(s.CheckTable(args, 0))
		return nil
	},
	"pack": func(s *State, args []Value) []Value {
		t := s.NewTable()
		s.setList(t, args)
		s.Set(t, "n", number(len(args)))
		return s.Return(t)
	},
}))

// element is t[i] without metamethods, for a step.
func (s *State) element(t *Table, i int) Value {
	s.Step(1)
	if i >= 1 && i <= len(t.array) {
		return t.own(t.array[i-1])
	}
	s.Step(2)
	return t.Get(float64(i))
}

func (s *State) setElement(t *Table, i int, v Value) {
	s.Step(1)
	s.Set(t, number(i), v)
}

func tableConcat(s *State, args []Value) []Value {
	t, separator := s.CheckTable(args, 0), s.OptString(args, 1, "")
	first, last := s.OptInt(args, 2, 1), s.OptInt(args, 3, t.Len())
	out := buffer{state: s}
	for i := first; i <= last; i++ {
		v := s.element(t, i)
		text, ok := s.asString(v)
		if !ok {
			s.Raise("invalid value (%s) at index %d in table for 'concat'", TypeName(v), i)
		}
		out.write(text)
		if i < last {
			out.write(separator)
		}
	}
	return s.Return(out.String())
}

func tableInsert(s *State, args []Value) []Value {
	t := s.CheckTable(args, 0)
	if len(args) == 2 {
		s.Append(t, args[1])
		return nil
	}
	if len(args) != 3 {
		s.Raise("wrong number of arguments to 'insert'")
	}
	position, n := s.CheckInt(args, 1), t.Len()
	if position >= 1 && position <= n {
		s.Step((n - position) / valuesPerStep)
		s.Append(t, t.own(t.array[n-1]))
		copy(t.array[position:n], t.array[position-1:])
	} else {
		for i := n; i >= position; i-- {
			s.setElement(t, i+1, s.element(t, i))
		}
	}
	s.setElement(t, position, args[2])
	return nil
}

func tableRemove(s *State, args []Value) []Value {
	t := s.CheckTable(args, 0)
	s.checkWritable(t)
	position, n := s.OptInt(args, 1, t.Len()), t.Len()
	if position < 1 || position > n {
		return nil
	}
	s.Step((n - position) / valuesPerStep)
	removed := t.array[position-1]
	copy(t.array[position-1:], t.array[position:])
	t.array[n-1] = nil
	t.trim()
	return s.Return(removed)
}

func tableMove(s *State, args []Value) []Value {
	source, first, last, to := s.CheckTable(args, 0), s.CheckInt(args, 1), s.CheckInt(args, 2), s.CheckInt(args, 3)
	target := source
	if Arg(args, 4) != nil {
		target = s.CheckTable(args, 4)
	}
	for n := 0; n <= last-first; n++ {
		i := n
		if target == source && to > first && to <= last {
			i = last - first - n
		}
		s.setElement(target, to+i, s.element(source, first+i))
	}
	return s.Return(target)
}

func tableMaxn(s *State, args []Value) []Value {
	greatest := 0.0
	for k := range s.All(s.CheckTable(args, 0)) {
		if f, ok := k.(float64); ok {
			greatest = max(greatest, f)
		}
	}
	return s.Return(number(greatest))
}

func tableForeach(s *State, args []Value) []Value {
	t, f := s.CheckTable(args, 0), s.CheckFunction(args, 1)
	for k, v := range s.All(t) {
		if result := s.callOne(f, k, v); result != nil {
			return s.Return(result)
		}
	}
	return nil
}

func tableForeachi(s *State, args []Value) []Value {
	t, f := s.CheckTable(args, 0), s.CheckFunction(args, 1)
	for i := range t.Len() {
		if result := s.callOne(f, number(i+1), s.element(t, i+1)); result != nil {
			return s.Return(result)
		}
	}
	return nil
}

func tableSort(s *State, args []Value) []Value {
	q := quicksort{state: s, table: s.CheckTable(args, 0)}
	if Arg(args, 1) != nil {
		q.order = s.CheckFunction(args, 1)
	}
	s.checkWritable(q.table)
	q.sort(1, q.table.Len())
	return nil
}

// quicksort makes the comparisons that Lua's makes, so that equal elements end in the same order.
type quicksort struct {
	state *State
	table *Table
	order *Function
}

func (q quicksort) at(i int) Value { return q.state.element(q.table, i) }

func (q quicksort) less(a, b Value) bool {
	if q.order == nil {
		return q.state.less(a, b, false)
	}
	return Truthy(q.state.callOne(q.order, a, b))
}

func (q quicksort) swap(i, j int) {
	a, b := q.at(i), q.at(j)
	q.state.setElement(q.table, i, b)
	q.state.setElement(q.table, j, a)
}

func (q quicksort) sort(low, high int) {
	for low < high {
		if q.less(q.at(high), q.at(low)) {
			q.swap(low, high)
		}
		if high-low == 1 {
			return
		}
		middle := (low + high) / 2
		if q.less(q.at(middle), q.at(low)) {
			q.swap(middle, low)
		} else if q.less(q.at(high), q.at(middle)) {
			q.swap(middle, high)
		}
		if high-low == 2 {
			return
		}
		// Only the smaller part is sorted by recursion, which keeps the depth logarithmic.
		if i := q.partition(low, middle, high); i-low < high-i {
			q.sort(low, i-1)
			low = i + 1
		} else {
			q.sort(i+1, high)
			high = i - 1
		}
	}
}

// partition returns the final position of the element that is at middle.
func (q quicksort) partition(low, middle, high int) int {
	pivot := q.at(middle)
	q.swap(middle, high-1)
	for i, j := low, high-1; ; q.swap(i, j) {
		for i++; q.less(q.at(i), pivot); i++ {
			if i >= high {
				q.state.Raise("invalid order function for sorting")
			}
		}
		for j--; q.less(pivot, q.at(j)); j-- {
			if j <= low {
				q.state.Raise("invalid order function for sorting")
			}
		}
		if j < i {
			q.swap(high-1, i)
			return i
		}
	}
}
