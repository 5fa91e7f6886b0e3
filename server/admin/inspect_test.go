package admin

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

func TestUpstreamStatus_UnknownIsNeverHealthy(t *testing.T) {
	down := func(since int64, reason musterv1.DownReason) []*musterv1.DownNode {
		return []*musterv1.DownNode{{Cluster: "service/s", Address: "10.0.0.1:80", Reason: reason, Since: &timestamppb.Timestamp{Seconds: since}}}
	}
	planes := []*musterv1.DataPlane{
		{Id: "healthy", UpstreamHealth: &musterv1.UpstreamHealth{}},
		{Id: "silent"},
		{Id: "cut", UpstreamHealth: &musterv1.UpstreamHealth{Down: down(5, musterv1.DownReason_DOWN_REASON_PASSIVE_CHECK), Omitted: 1}},
		{Id: "starting", GroupRevision: 1, UpstreamHealth: &musterv1.UpstreamHealth{}},
		{Id: "gone", State: musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE},
	}
	for i := range 1000 {
		planes = append(planes, &musterv1.DataPlane{Id: fmt.Sprint(i), UpstreamHealth: &musterv1.UpstreamHealth{Down: down(9, musterv1.DownReason_DOWN_REASON_ACTIVE_CHECK)}})
	}
	resp := upstreamStatus(planes)
	if got := fmt.Sprint(resp.GetReporting(), resp.GetUnknownIds(), resp.GetOffline(), resp.GetDownTotal()); got != "1001 [silent cut starting] 1 1" {
		t.Fatalf("reporting, unknown, offline and nodes are %s", got)
	}
	if n := resp.GetDown()[0]; n.GetDataPlanes() != 1001 || len(n.GetDataPlaneIds()) != maxNamedIDs || len(n.GetReasons()) != 2 || n.GetSince().GetSeconds() != 5 {
		t.Errorf("the node is %v", n)
	}
}

func TestUpstreamStatus_OtherUpstreamsAreUnknown(t *testing.T) {
	for name, c := range map[string]struct {
		dp      *musterv1.DataPlane
		unknown uint32
	}{
		"behind":            {&musterv1.DataPlane{Revision: 1, GroupRevision: 2}, 1},
		"of an older epoch": {&musterv1.DataPlane{State: musterv1.DataPlaneState_DATA_PLANE_STATE_STALE}, 1},
		"refuses a cluster": {&musterv1.DataPlane{Refusals: []*musterv1.Refusal{{TypeUrl: wire.ClusterType}}}, 1},
		"refuses nodes":     {&musterv1.DataPlane{Refusals: []*musterv1.Refusal{{TypeUrl: wire.EndpointType}}}, 1},
		"refuses one":       {&musterv1.DataPlane{Refusals: []*musterv1.Refusal{{TypeUrl: wire.ClusterType, ResourceName: "service/s"}}}, 0},
		"refuses a secret":  {&musterv1.DataPlane{Refusals: []*musterv1.Refusal{{TypeUrl: wire.SecretType}}}, 0},
	} {
		c.dp.UpstreamHealth = &musterv1.UpstreamHealth{}
		if resp := upstreamStatus([]*musterv1.DataPlane{c.dp}); resp.GetUnknown() != c.unknown {
			t.Errorf("%s: got %v, want %d unknown", name, resp, c.unknown)
		}
	}
}

func TestCompareConfiguration_NamesObjectsWithNewSecrets(t *testing.T) {
	h := newHarness(t)
	h.group("g")
	route := routeOf("r", "s", "/")
	route.GetRoute().Plugins = map[string]*structpb.Struct{"cors": {Fields: map[string]*structpb.Value{"key": structpb.NewStringValue("$env://A")}}}
	for _, commit := range []*musterv1.CommitCommand{
		{Group: "g", Secrets: map[string]string{"$env://A": "old"}, Changes: []*musterv1.Change{put(serviceOf("s", "10.0.0.1")), put(route)}},
		{Group: "g", Secrets: map[string]string{"$env://A": "new"}},
	} {
		if result := h.store.commit(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: commit}}); result.Err != nil {
			t.Fatal(result.Err)
		}
	}
	g, _ := h.store.State().Group("g")
	for revision, want := range []int{0, 1, 0} {
		resp := &musterv1.GetDataPlaneResponse{DataPlane: &musterv1.DataPlane{Epoch: g.Epoch(), Revision: uint64(revision)}}
		compareConfiguration(g, resp)
		if len(resp.GetPendingSecrets()) != want {
			t.Errorf("at revision %d: got %v, want %d objects", revision, resp.GetPendingSecrets(), want)
		}
	}
}

func TestCompareConfiguration(t *testing.T) {
	h := newHarness(t)
	h.group("g")
	h.commit(put(serviceOf("s", "10.0.0.1")))
	h.commit(put(serviceOf("s", "10.0.0.2")), put(routeOf("r", "s", "/")))
	g, _ := h.store.State().Group("g")
	refusing := func(serving string) []*musterv1.Refusal {
		return []*musterv1.Refusal{{ServingVersion: serving, Objects: []*musterv1.ResourceKey{{Kind: musterv1.Kind_KIND_SERVICE, Id: "s"}}}}
	}
	describe := func(changes []*musterv1.ResourceChange) (out []string) {
		for _, c := range changes {
			out = append(out, c.GetKey().GetId()+" "+strings.TrimPrefix(c.GetResult().String(), "CHANGE_RESULT_"))
		}
		return out
	}
	for name, c := range map[string]struct {
		dp   *musterv1.DataPlane
		want string // pending, refused, whether it is comparable, and the services that it has
	}{
		"synced":          {&musterv1.DataPlane{Epoch: g.Epoch(), Revision: 2}, "[] [] true 1"},
		"stale":           {&musterv1.DataPlane{Epoch: g.Epoch(), Revision: 1}, "[s UPDATED r CREATED] [] true 1"},
		"new":             {&musterv1.DataPlane{}, "[s CREATED r CREATED] [] true 0"},
		"ahead":           {&musterv1.DataPlane{Epoch: g.Epoch(), Revision: 3}, "[] [] false 0"},
		"other epoch":     {&musterv1.DataPlane{Epoch: g.Epoch() + 1, Revision: 2}, "[] [] false 0"},
		"keeps a version": {&musterv1.DataPlane{Epoch: g.Epoch(), Revision: 2, Refusals: refusing(fmt.Sprintf("%d.1.abcdefgh", g.Epoch()))}, "[] [s UPDATED] true 1"},
		"has no version":  {&musterv1.DataPlane{Epoch: g.Epoch(), Revision: 2, Refusals: refusing("")}, "[] [s CREATED] true 0"},
	} {
		resp := &musterv1.GetDataPlaneResponse{DataPlane: c.dp}
		compareConfiguration(g, resp)
		if got := fmt.Sprint(describe(resp.GetPending()), describe(resp.GetRefused()), resp.GetNotComparable() == "", resp.GetObjects()[0].GetAcknowledged()); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
