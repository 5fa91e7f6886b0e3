package listing

import (
	"fmt"
	"slices"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

func TestLookup_ReadsRoutesAgainOnlyForWhatTheyInherit(t *testing.T) {
	const routes = 20
	put := func(r *musterv1.Resource) *musterv1.Change {
		return &musterv1.Change{Action: &musterv1.Change_Put{Put: r}}
	}
	shop := func(prefix, desc string) *musterv1.Change {
		return put(&musterv1.Resource{Kind: &musterv1.Resource_Service{Service: &musterv1.Service{Id: "shop", PathPrefix: prefix, Desc: desc}}})
	}
	x, changes := newIndexed(t), []*musterv1.Change{shop("/a", "")}
	for i := range routes {
		changes = append(changes, put(&musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{Id: fmt.Sprint(i), ServiceId: "shop"}}}))
	}
	x.commit(changes...)
	read := 0
	lookup := &Lookup{Inherited: (*musterv1.Service).GetPathPrefix, Terms: func(state.View, *state.Entry) []string { read++; return nil }}
	lookup.Find(x.group(), x.group(), nil)
	for _, c := range []struct {
		prefix, desc string
		want         int
	}{{"/a", "new", 1}, {"/b", "new", 1 + routes}, {"", "new", 1 + routes}, {"", "newer", 1}} {
		committed := x.group()
		x.commit(shop(c.prefix, c.desc))
		pending := slices.Collect(lookup.Find(committed, x.group(), nil))
		read = 0
		lookup.Find(x.group(), x.group(), nil)
		if read != c.want || len(pending) != c.want {
			t.Errorf("%+v: read %d entries, and yielded %d while the change was pending", c, read, len(pending))
		}
	}
}
