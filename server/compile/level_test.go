package compile_test

import (
	"slices"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

// A publisher may skip revisions, so a change of level can come together with changes of objects.
func TestNext_ChangeOfLevelEqualsAFullCompilation(t *testing.T) {
	route := func(id string) *musterv1.Resource {
		upstream := &musterv1.Upstream{Nodes: []*musterv1.Node{{Host: "10.0.0.1", Port: 80}}}
		return &musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{Id: id, Uris: []string{"/" + id}, Upstream: upstream}}}
	}
	apply := func(has map[compile.Key]string, delta compile.Delta) map[compile.Key]string {
		for _, r := range delta.Upsert {
			if has[r.Key] == string(r.Body) {
				t.Errorf("%v is sent again without a change", r.Key)
			}
			has[r.Key] = string(r.Body)
		}
		for _, key := range delta.Remove {
			delete(has, key)
		}
		return has
	}
	s := newStore(t)
	s.apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", Level: 3}}})
	view, _ := s.commit([]*musterv1.Resource{route("kept"), route("gone")})
	compiled, delta, _ := compile.Full(view)
	has := apply(map[compile.Key]string{}, delta)

	s.apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", Level: 4}}})
	view, changes := s.commit([]*musterv1.Resource{route("new")}, resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: "gone"})
	_, delta, _ = compiled.Next(view, changes)
	if !slices.ContainsFunc(delta.Upsert, func(r compile.Resource) bool { return r.TypeURL == wire.ListenerType }) {
		t.Error("no listener has changed, so the test does not show that the level is compiled again")
	}
	apply(has, delta)

	_, delta, _ = compile.Full(view)
	if len(has) != len(delta.Upsert) {
		t.Errorf("%d resources, want %d", len(has), len(delta.Upsert))
	}
	for _, r := range delta.Upsert {
		if has[r.Key] != string(r.Body) {
			t.Errorf("%v differs", r.Key)
		}
	}
}
