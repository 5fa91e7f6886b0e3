package compile

import (
	"bytes"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/wire"
)

func TestWithBodies_SharesEqualBodiesOnly(t *testing.T) {
	st, _ := state.New().Apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Level: state.GroupLevel}}})
	service := &musterv1.Service{Id: "a", Name: "a", Upstream: &musterv1.Upstream{Nodes: []*musterv1.Node{{Host: "127.0.0.1", Port: 80}}}}
	st, res := st.Apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{
		Group: "g", Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: &musterv1.Resource{Kind: &musterv1.Resource_Service{Service: service}}}}},
	}}})
	if res.Err != nil {
		t.Fatal(res.Err)
	}
	g, _ := st.Group("g")
	original, _, _ := Full(g.View())
	cluster, endpoints := Key{wire.ClusterType, serviceCluster("a")}, Key{wire.EndpointType, serviceCluster("a")}
	absent := Key{wire.ClusterType, "absent"}
	copied := bytes.Clone(original.effective(cluster).Body)

	shared := original.WithBodies(map[Key][]byte{cluster: copied, endpoints: []byte("other"), absent: copied})
	usesCopy := func(c *Compiled) bool { return &c.effective(cluster).Body[0] == &copied[0] }
	if !usesCopy(shared) || usesCopy(original) {
		t.Errorf("the result uses the copy: %v, the original: %v", usesCopy(shared), usesCopy(original))
	}
	if shared.effective(endpoints) != original.effective(endpoints) || shared.effective(absent) != nil {
		t.Error("a body that differs was taken")
	}

	again, delta, _ := shared.Next(g.View(), allOf(g.View()))
	if !usesCopy(again) || len(delta.Upsert)+len(delta.Remove) > 0 {
		t.Errorf("after compiling the service again: uses the copy: %v, delta: %v", usesCopy(again), delta)
	}
}
