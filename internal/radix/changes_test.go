package radix

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

func TestChanges_AreTheKeysThatWereWritten(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		key := rapid.StringOfN(rapid.RuneFrom([]rune("abc")), 0, 5, -1)
		writes := 0 // each value is new, so a key was written if its value differs
		edit := func(tree *Tree[int]) *Tree[int] {
			txn := tree.Txn()
			for _, k := range rapid.SliceOfN(key, 0, 30).Draw(t, "keys") {
				writes++
				if rapid.Bool().Draw(t, "insert") {
					txn.Insert([]byte(k), writes)
				} else {
					txn.Delete([]byte(k))
				}
			}
			return txn.Commit()
		}
		base := edit(edit(New[int]()))
		from, to := edit(base), edit(base)
		want := map[string]bool{}
		for _, tree := range []*Tree[int]{from, to} {
			tree.Root().Walk(func(k []byte, _ int) bool {
				before, _ := from.Get(k)
				if after, _ := to.Get(k); before != after {
					want[string(k)] = true
				}
				return false
			})
		}
		var got []string
		for k := range Changes(from.Root(), to.Root()) {
			got = append(got, string(k))
		}
		if want := slices.Sorted(maps.Keys(want)); !slices.Equal(got, want) {
			t.Fatalf("got %q, want %q", got, want)
		}
		for range Changes(from.Root(), to.Root()) {
			break // the runtime panics if it goes on
		}
	})
}

func TestChanges_SkipsSharedNodes(t *testing.T) {
	txn := New[int]().Txn()
	for i := range 100 {
		txn.Insert(fmt.Appendf(nil, "old%d", i), i)
	}
	from := txn.Commit()
	to, _, _ := from.Insert([]byte("other"), 0)        // splits the node above all keys
	from.Root().below([]byte("old")).children[0] = nil // a visit would panic
	if got := slices.Collect(Changes(from.Root(), to.Root())); len(got) != 1 || string(got[0]) != "other" {
		t.Errorf("got %q", got)
	}
}
