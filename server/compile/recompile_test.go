package compile_test

import (
	"slices"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

// The type of a group decides its default charset.
func TestNext_ChangeOfTypeEqualsAFullCompilation(t *testing.T) {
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
	view, _ := s.commit([]*musterv1.Resource{route("kept"), route("gone")})
	compiled, delta, _ := compile.Full(view)
	has := apply(map[compile.Key]string{}, delta)

	s = &store{t: t, state: state.New()}
	s.apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Type: state.TypeIngressController, Level: state.GroupLevel}}})
	view, changes := s.commit([]*musterv1.Resource{route("kept"), route("new")})
	_, delta, _ = compiled.Next(view, changes)
	if !slices.ContainsFunc(delta.Upsert, func(r compile.Resource) bool { return r.TypeURL == wire.RouteConfigurationType }) {
		t.Error("the route configuration is the same, so the test does not show that the group is compiled again")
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
