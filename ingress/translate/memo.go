package translate

// memo is a part of a translation, such as that of a route at a listener: what it read, and what came of it.
type memo struct {
	reads  map[Key]*Object
	puts   []Item // each with one owner
	result any
	// volatile says that the step does more than that, and has to run each time.
	volatile bool
}

// remember runs a step, or takes its items and result from the plan before if the objects that it got
// are the same. key holds all else that the step depends on.
func remember[T any](t *translator, key string, step func() T) T {
	m := t.earlier[key]
	if m != nil && t.holds(m) {
		for _, item := range m.puts {
			t.add(item)
		}
	} else {
		m = &memo{reads: map[Key]*Object{}}
		t.memo = m
		m.result = step()
		t.memo = nil
	}
	t.memos[key] = m
	return m.result.(T)
}

func (t *translator) holds(m *memo) bool {
	for key, o := range m.reads {
		if !same(o, t.get(key)) {
			return false
		}
	}
	return !m.volatile
}

func same(a, b *Object) bool { return a == b || a != nil && b != nil && a.SameIntent(b) }
