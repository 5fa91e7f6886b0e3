package radix

import (
	"fmt"
	"os"
	"slices"
	"sync"
	"testing"

	iradix "github.com/hashicorp/go-immutable-radix/v2"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/testseed"
)

func TestMain(m *testing.M) {
	testseed.SetRapid()
	os.Exit(m.Run())
}

// Short keys of few bytes often are prefixes of each other.
var keys = rapid.SliceOfN(rapid.SampledFrom([]byte{0, 'a', 'b', 0xff}), 0, 5)

type entry struct {
	key   string
	value int
	found bool
}

func one(key []byte, value int, found bool) entry { return entry{string(key), value, found} }
func only(value int, found bool) entry            { return entry{"", value, found} }

// walked returns the first entries of a walk, up to a limit.
func walked(limit int, walk func(visit func([]byte, int) bool)) (all []entry) {
	walk(func(key []byte, value int) bool {
		all = append(all, one(key, value, true))
		return len(all) >= limit
	})
	return all
}

func drained(next func() ([]byte, int, bool)) (all []entry) {
	for e := one(next()); e.found; e = one(next()) {
		all = append(all, e)
	}
	return all
}

// compare asks both trees every kind of question.
func compare(t *rapid.T, got *Node[int], want *iradix.Node[int]) {
	key, limit := keys.Draw(t, "key"), rapid.IntRange(1, 50).Draw(t, "limit")
	same := func(what string, got, want []entry) {
		if !slices.Equal(got, want) {
			t.Fatalf("%s(%q) = %v, want %v", what, key, got, want)
		}
	}
	same("Get", []entry{only(got.Get(key))}, []entry{only(want.Get(key))})
	same("LongestPrefix", []entry{one(got.LongestPrefix(key))}, []entry{one(want.LongestPrefix(key))})
	same("Minimum", []entry{one(got.Minimum())}, []entry{one(want.Minimum())})
	same("Maximum", []entry{one(got.Maximum())}, []entry{one(want.Maximum())})
	same("Walk", walked(limit, got.Walk), walked(limit, func(v func([]byte, int) bool) { want.Walk(v) }))
	same("WalkPrefix", walked(limit, func(v func([]byte, int) bool) { got.WalkPrefix(key, v) }), walked(limit, func(v func([]byte, int) bool) { want.WalkPrefix(key, v) }))
	same("WalkPath", walked(limit, func(v func([]byte, int) bool) { got.WalkPath(key, v) }), walked(limit, func(v func([]byte, int) bool) { want.WalkPath(key, v) }))
	backwards := drained(want.ReverseIterator().Previous)
	same("WalkBackwards", walked(limit, got.WalkBackwards), backwards[:min(limit, len(backwards))])

	it, from, within := got.Iterator(), want.Iterator(), want.Iterator()
	same("Iterator", drained(it.Next), drained(want.Iterator().Next))
	it.SeekLowerBound(key)
	from.SeekLowerBound(key)
	same("SeekLowerBound", drained(it.Next), drained(from.Next))
	it.SeekPrefix(key)
	within.SeekPrefix(key)
	same("SeekPrefix", drained(it.Next), drained(within.Next))
}

// checkCompact fails if a node has no purpose, which would be a leak.
func checkCompact(t *rapid.T, n *Node[int]) {
	for _, child := range n.children {
		if child.value == nil && len(child.children) < 2 {
			t.Fatalf("node %q has no value and %d children", child.key, len(child.children))
		}
		checkCompact(t, child)
	}
}

func TestTree_AgreesWithTheLibraryInEveryVersion(t *testing.T) {
	type version struct {
		got  *Tree[int]
		want *iradix.Tree[int]
	}
	rapid.Check(t, func(t *rapid.T) {
		versions := []version{{New[int](), iradix.New[int]()}}
		pick := func(t *rapid.T) version { return versions[rapid.IntRange(0, len(versions)-1).Draw(t, "version")] }
		got, want := versions[0].got.Txn(), versions[0].want.Txn()
		used, value := [][]byte{nil}, 0
		t.Repeat(map[string]func(*rapid.T){
			"insert": func(t *rapid.T) {
				for _, key := range rapid.SliceOfN(keys, 1, 8).Draw(t, "keys") {
					used, value = append(used, key), value+1
					if g, w := only(got.Insert(key, value)), only(want.Insert(key, value)); g != w {
						t.Fatalf("Insert(%q) = %v, want %v", key, g, w)
					}
				}
			},
			"delete": func(t *rapid.T) {
				for _, key := range rapid.SliceOfN(rapid.OneOf(rapid.SampledFrom(used), keys), 1, 8).Draw(t, "keys") {
					if g, w := only(got.Delete(key)), only(want.Delete(key)); g != w {
						t.Fatalf("Delete(%q) = %v, want %v", key, g, w)
					}
				}
			},
			"commit and continue": func(*rapid.T) { versions = append(versions, version{got.Commit(), want.Commit()}) },
			"branch":              func(t *rapid.T) { v := pick(t); got, want = v.got.Txn(), v.want.Txn() },
			"change without a transaction": func(t *rapid.T) {
				v, added, removed := pick(t), keys.Draw(t, "added"), rapid.SampledFrom(used).Draw(t, "removed")
				v.got, _, _ = v.got.Insert(added, -1)
				v.want, _, _ = v.want.Insert(added, -1)
				v.got, _, _ = v.got.Delete(removed)
				v.want, _, _ = v.want.Delete(removed)
				versions = append(versions, v)
			},
			"": func(t *rapid.T) { compare(t, got.Root(), want.Root()); checkCompact(t, got.Root()) },
		})
		for _, v := range versions {
			compare(t, v.got.Root(), v.want.Root())
			if v.got.Len() != v.want.Len() {
				t.Fatalf("Len() = %d, want %d", v.got.Len(), v.want.Len())
			}
		}
	})
}

func numbered(i int) []byte { return fmt.Appendf(nil, "services/service-%d", i) }

func TestTree_GoroutinesBranchFromOneVersion(t *testing.T) {
	const size = 200
	txn := New[int]().Txn()
	for i := range size {
		txn.Insert(numbered(i), i)
	}
	shared := txn.Commit()
	var writers sync.WaitGroup
	for _, txn := range []*Txn[int]{txn, shared.Txn(), shared.Txn()} {
		writers.Go(func() {
			for i := range size {
				txn.Insert(numbered(size+i), i)
				txn.Delete(numbered(i))
				if value, found := shared.Get(numbered(i)); !found || value != i {
					t.Errorf("the shared version has %d, %t for key %d", value, found, i)
				}
			}
		})
	}
	writers.Wait()
	if n := len(drained(shared.Root().Iterator().Next)); n != size {
		t.Errorf("the shared version has %d keys, want %d", n, size)
	}
}

// BenchmarkInsert replaces one of 10,000 values in a transaction of its own.
func BenchmarkInsert(b *testing.B) {
	own, library := New[int](), iradix.New[int]()
	all := make([][]byte, 10_000)
	for i := range all {
		all[i] = numbered(i)
		own, _, _ = own.Insert(all[i], i)
		library, _, _ = library.Insert(all[i], i)
	}
	b.Run("radix", func(b *testing.B) {
		for i := 0; b.Loop(); i++ {
			own, _, _ = own.Insert(all[i%len(all)], i)
		}
	})
	b.Run("library", func(b *testing.B) {
		for i := 0; b.Loop(); i++ {
			library, _, _ = library.Insert(all[i%len(all)], i)
		}
	})
}

func TestNode_BeforeIsTheLastSmallerKey(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		txn, limit := New[int]().Txn(), keys.Draw(t, "limit")
		var want entry
		for _, key := range rapid.SliceOfN(keys, 0, 20).Draw(t, "keys") {
			txn.Insert(key, 0)
			if string(key) < string(limit) && string(key) >= want.key {
				want = one(key, 0, true)
			}
		}
		if key, found := txn.Root().Before(limit); one(key, 0, found) != want {
			t.Fatalf("got %q, %t; want %v", key, found, want)
		}
	})
}
