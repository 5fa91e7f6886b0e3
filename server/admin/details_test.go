package admin

import (
	"context"
	"fmt"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/owner"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

// realCompiler compiles trials as the publisher does, from what it has compiled for the state before.
type realCompiler struct {
	fakeCompiler
	bases map[state.View]*compile.Compiled
}

func (c realCompiler) Trial(ctx context.Context, limit compile.Limit, _ *compile.Compiled, before, after *state.Group, changes []state.Change) (*compile.Compiled, resource.Problems, error) {
	if c.bases[before.View()] == nil {
		c.bases[before.View()], _, _ = compile.Full(before.View())
	}
	compiled, _, problems, err := c.bases[before.View()].NextWithin(ctx, after.View(), changes, limit)
	return compiled, problems, err
}

func TestCommit_DetailsCostTheSameAmongManyRoutes(t *testing.T) {
	labelled := func(r *musterv1.Resource, version int) *musterv1.Resource {
		owner.SetLabel(r, "version", fmt.Sprint(version))
		return r
	}
	upstream := func(version int) *musterv1.Resource {
		u := serviceOf("", fmt.Sprint("10.0.1.", version)).GetService().GetUpstream()
		u.Id = "u"
		return &musterv1.Resource{Kind: &musterv1.Resource_Upstream{Upstream: u}}
	}
	config := func(version int) *musterv1.Resource {
		return labelled(&musterv1.Resource{Kind: &musterv1.Resource_PluginConfig{PluginConfig: &musterv1.PluginConfig{
			Id: "p", Plugins: map[string]*structpb.Struct{"key-auth": {}},
		}}}, version)
	}
	writes := map[string]func() *musterv1.Resource{
		"a node of a service":         func() *musterv1.Resource { return serviceOf("s", "10.0.0.2") },
		"a label of a service":        func() *musterv1.Resource { return labelled(serviceOf("s", "10.0.0.1"), 2) },
		"a node of a shared upstream": func() *musterv1.Resource { return upstream(2) },
		"a label of a plugin config":  func() *musterv1.Resource { return config(2) },
	}
	// allocations returns those of each write. An owner has the objects, or another has a guarded route beside them, or there is none.
	allocations := func(n int, name, other string) map[string]float64 {
		h := newHarness(t)
		h.svc.cfg.Compiler = realCompiler{bases: map[state.View]*compile.Compiled{}}
		h.group("g")
		commit := func(name string, dryRun bool, objects ...*musterv1.Resource) {
			req := &musterv1.CommitRequest{Group: "g", Owner: name, DryRun: dryRun}
			for _, r := range objects {
				if name != "" {
					r = ownedBy(name, r)
				}
				req.Changes = append(req.Changes, put(r))
			}
			if _, err := h.admin.Commit(h.as(editorKey), req); err != nil {
				t.Fatal(err, violationsIn(err))
			}
		}
		objects := []*musterv1.Resource{serviceOf("s", "10.0.0.1"), upstream(1), config(1)}
		for i := range n {
			id := fmt.Sprint("n", i)
			route := routeOf(id, "s", "/"+id+"/*")
			route.GetRoute().PluginConfigId = "p"
			sharing := &musterv1.Service{Id: id, UpstreamId: "u"}
			objects = append(objects, route, &musterv1.Resource{Kind: &musterv1.Resource_Service{Service: sharing}}, routeOf(id+"-shared", id, "/shared/"+id))
		}
		commit(name, false, objects...)
		if other != "" {
			route := routeOf("other", "other", "/other")
			route.GetRoute().Plugins = map[string]*structpb.Struct{"key-auth": {}}
			commit(other, false, serviceOf("other", "10.0.2.1"), route)
		}
		counts := map[string]float64{}
		for write, object := range writes {
			counts[write] = testing.AllocsPerRun(3, func() { commit(name, true, object()) })
		}
		return counts
	}
	for _, owners := range [][2]string{{"", ""}, {"shop", ""}, {"", "platform"}} {
		few, many := allocations(20, owners[0], owners[1]), allocations(200, owners[0], owners[1])
		for write := range writes {
			if many[write] > 1.2*few[write] {
				t.Errorf("%s, with the owners %q: %v allocations among 20 routes, and %v among 200", write, owners, few[write], many[write])
			}
		}
	}
}
