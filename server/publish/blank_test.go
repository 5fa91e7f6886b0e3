package publish

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

func TestBlanks_CompileTheSameAsFullAndShareResources(t *testing.T) {
	keyAuth := func(fields map[string]*structpb.Value) map[string]*structpb.Struct {
		return map[string]*structpb.Struct{"key-auth": {Fields: fields}}
	}
	objects := []*musterv1.Resource{
		{Kind: &musterv1.Resource_Service{Service: &musterv1.Service{Id: "s", Upstream: &musterv1.Upstream{Nodes: []*musterv1.Node{{Host: "127.0.0.1", Port: 80}}}}}},
		{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{Id: "r", ServiceId: "s", Uris: []string{"/*"}, Plugins: keyAuth(nil)}}},
		{Kind: &musterv1.Resource_Consumer{Consumer: &musterv1.Consumer{Username: "u", Plugins: keyAuth(map[string]*structpb.Value{"key": structpb.NewStringValue("k")})}}},
		{Kind: &musterv1.Resource_GlobalRule{GlobalRule: &musterv1.GlobalRule{Id: "g", Plugins: map[string]*structpb.Struct{"cors": {}}}}},
	}
	blank := compileBlank()
	for n := range len(objects) + 1 {
		t.Run(fmt.Sprintf("%d objects", n), func(t *testing.T) {
			commit := &musterv1.CommitCommand{Group: "g"}
			for _, r := range objects[:n] {
				commit.Changes = append(commit.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
			}
			st, _ := state.New().Apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Level: state.GroupLevel}}})
			st, result := st.Apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: commit}})
			if result.Err != nil {
				t.Fatal(result.Err)
			}
			g, _ := st.Group("g")
			_, want, _ := compile.Full(g.View())
			_, got := blank.full(g.View())
			if len(got.Upsert) != len(want.Upsert) || len(got.Remove) > 0 {
				t.Errorf("%d resources and %d removals, want %d and none", len(got.Upsert), len(got.Remove), len(want.Upsert))
			}
			byKey := map[compile.Key]compile.Resource{}
			for _, r := range got.Upsert {
				byKey[r.Key] = r
			}
			for _, w := range want.Upsert {
				if r := byKey[w.Key]; !bytes.Equal(r.Body, w.Body) || r.View != w.View {
					t.Errorf("%v differs from a full compilation", w.Key)
				}
			}
			shared := 0
			for _, r := range blank.resources {
				if body := byKey[r.Key].Body; len(body) > 0 && &body[0] == &r.Body[0] {
					shared++
				}
			}
			if shared < len(got.Upsert)/2 {
				t.Errorf("only %d of %d resources are shared", shared, len(got.Upsert))
			}
		})
	}
}

func TestPublisher_GroupsShareEncodedResources(t *testing.T) {
	p := newHarness(t)
	p.apply(createGroup("a", 0), commit("a", put(serviceOf("s", 80))), createGroup("b", 0))
	p.run()
	p.ready()
	var bodies [][]byte
	for id, revision := range map[string]uint64{"a": 1, "b": 0} {
		r, _ := p.snap(id, p.store.State().Epoch(), revision).Set(wire.ListenerType, snapshot.View{}).Get(compile.ListenerHTTP)
		bodies = append(bodies, r.Body)
	}
	if &bodies[0][0] != &bodies[1][0] {
		t.Error("each group has a copy of the listener")
	}
}

func TestBlanks_OnlyGatewayGroupsHaveADefaultCharset(t *testing.T) {
	blank := compileBlank()
	for typ, want := range map[string]bool{state.TypeGateway: true, state.TypeIngressController: false} {
		meta := &musterv1.Group{Id: "g", Type: typ, Level: state.GroupLevel}
		st, result := state.New().Apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: meta}})
		if result.Err != nil {
			t.Fatal(result.Err)
		}
		g, _ := st.Group("g")
		_, delta := blank.full(g.View())
		got := slices.ContainsFunc(delta.Upsert, func(r compile.Resource) bool { return bytes.Contains(r.Body, []byte("charset=utf-8")) })
		if got != want {
			t.Errorf("a group of type %s adds a charset: %t", typ, got)
		}
	}
}
