package impact_test

import (
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/overlap"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/impact"
	"github.com/musterhq/muster/server/internal/listing"
)

// randomChanges returns puts and deletions of routes and services, whose hosts and paths often overlap.
func randomChanges(random *rand.Rand, view state.View) (changes []*musterv1.Change) {
	some := func(most int, of ...string) (picked []string) {
		for range random.IntN(most + 1) {
			picked = append(picked, of[random.IntN(len(of))])
		}
		return picked
	}
	hosts := []string{"a.test", "A.test.", "b.a.test", "*.a.test", "*.test", "*a.test", "*", "c.example", "d.example"}
	paths := []string{"/", "/*", "/a", "/a*", "/a/*", "/ab", "/a/b", "/a/:id", "/:any/b", "/%61/b", "/a%3Ab", "/a%00", "/c/*", "/c/d", "/e"}
	for _, n := range random.Perm(24)[:1+random.IntN(3)] {
		var plugins map[string]*structpb.Struct
		if random.IntN(2) == 0 {
			plugins = map[string]*structpb.Struct{[]string{"key-auth", "basic-auth"}[random.IntN(2)]: {}}
		}
		id := fmt.Sprint(n)
		route := &musterv1.Route{Id: id, Hosts: some(2, hosts...), Uris: append(some(1, paths...), paths[random.IntN(len(paths))]), Methods: some(1, "GET", "PUT"), Plugins: plugins}
		if random.IntN(2) == 0 {
			route.ServiceId, route.Hosts = fmt.Sprint(random.IntN(4)), nil
		}
		if random.IntN(10) == 0 {
			route.Status = new(int32(0))
		}
		r := &musterv1.Resource{Kind: &musterv1.Resource_Route{Route: route}}
		if n < 4 {
			r.Kind = &musterv1.Resource_Service{Service: &musterv1.Service{Id: id, Hosts: some(2, hosts...), PathPrefix: []string{"", "/a", "/c/"}[random.IntN(3)], Plugins: plugins}}
		}
		if _, exists := view.Get(resource.KeyOf(r)); exists && random.IntN(2) == 0 {
			changes = append(changes, &musterv1.Change{Action: &musterv1.Change_Delete{Delete: resource.KeyOf(r).Proto()}})
		} else {
			changes = append(changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
		}
	}
	return changes
}

// takersOf returns a problem for each route among the Takers of the rerouted ones that may take their requests.
func takersOf(d impact.Difference) (takers resource.Problems) {
	serviceOf := func(e *state.Entry) *musterv1.Service {
		if s, found := d.After.Get(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: e.Resource.GetRoute().GetServiceId()}); found {
			return s.Resource.GetService()
		}
		return nil
	}
	var index overlap.Index
	for _, e := range d.Rerouted() {
		index.Add(e.Resource.GetRoute(), serviceOf(e), false)
	}
	for e := range d.Takers(d.Rerouted()) {
		if len(index.TakenBy(e.Resource.GetRoute(), serviceOf(e))) > 0 {
			takers = append(takers, resource.Problem{Object: e.Key})
		}
	}
	return takers
}

func TestDifference_FindsTheSameWithALookup(t *testing.T) {
	t.Run("lost guards", func(t *testing.T) { checkLookup(t, impact.Difference.LostGuards) })
	t.Run("bypasses", func(t *testing.T) { checkLookup(t, impact.Difference.Bypasses) })
	t.Run("takers", func(t *testing.T) { checkLookup(t, takersOf) })
}

// checkLookup compares a search with and without Find, over a sequence of random changes.
func checkLookup(t *testing.T, warningsOf func(impact.Difference) resource.Problems) {
	t.Helper()
	st, _ := state.New().Apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", HistoryLimit: 6, Level: state.GroupLevel}}})
	g, _ := st.Group("g")
	random, lookup := rand.New(rand.NewPCG(1, 2)), &listing.Lookup{Terms: impact.Places, Inherited: overlap.PlaceOfService}
	line, narrowed := []*state.Group{g}, 0
	for step := range 3000 {
		cmd := &musterv1.CommitCommand{Changes: randomChanges(random, g.View())}
		if random.IntN(20) == 0 {
			cmd = &musterv1.CommitCommand{RollbackTo: g.Oldest()}
		}
		after, err := state.Preview(g, cmd, "", nil)
		if err != nil {
			continue
		}
		d := impact.Difference{Before: g.View(), After: after.Group.View(), Changes: after.Changes}
		want := warningsOf(d)
		d.Find = func(prefixes []string) iter.Seq[*state.Entry] {
			committed := line[max(0, len(line)-1-random.IntN(3))] // the others are pending
			found := slices.Collect(lookup.Find(committed, after.Group, prefixes))
			if len(found) < d.After.Len() && len(want) > 0 {
				narrowed++
			}
			return slices.Values(found)
		}
		if got := warningsOf(d); !slices.Equal(got, want) {
			t.Fatalf("step %d: got %v, want %v", step, got, want)
		}
		if random.IntN(4) > 0 { // else it was a dry run
			g, line = after.Group, append(line, after.Group)
		}
	}
	if narrowed < 100 {
		t.Errorf("the lookup narrowed only %d searches that ended in warnings", narrowed)
	}
}
