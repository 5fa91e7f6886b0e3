package snapshot

import (
	"bytes"
	"maps"
	"slices"
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

func TestSet_TrafficLayerBesideRawRuntimeLayers(t *testing.T) {
	raw := compile.Key{TypeURL: wire.RuntimeType, Name: "raw"}
	put := compile.Delta{Upsert: []compile.Resource{{Key: raw, Body: []byte("raw")}}}
	remove := compile.Delta{Remove: []compile.Key{raw}}
	running := &musterv1.Rollout{Id: 2, Cohort: []string{"canary"}, DataPlanes: 2}

	s, held := Empty("g", 1), map[string][]byte{}
	var from *Set
	for i, step := range []struct {
		delta       compile.Delta
		rollout     *musterv1.Rollout
		names, side string
	}{
		{put, nil, "muster_rollout raw", ""},
		{compile.Delta{}, running, "muster_rollout raw", wire.TrafficCohort},
		{remove, running, "muster_rollout", wire.TrafficCohort},
		{compile.Delta{}, nil, "muster_rollout", ""},
	} {
		s = s.NextStaged(wire.NewVersion(1, uint64(i+1)), step.delta, step.delta, step.rollout)
		set := s.For("canary").Set(wire.RuntimeType, View{Client: compile.ViewDelta, Draw: 1})
		for name, r := range set.Changes(from) {
			delete(held, name)
			if r != nil {
				held[name] = r.Body
			}
		}
		from = set
		if names := strings.Join(slices.Sorted(maps.Keys(held)), " "); names != step.names || !bytes.Equal(held[wire.TrafficLayer], compile.TrafficLayer(step.side)) {
			t.Errorf("revision %d: the Envoy holds %q, want %s, counting for %q", i+1, held, step.names, step.side)
		}
	}
}

func TestSnapshot_ASmallStepCountsInALargeFleet(t *testing.T) {
	r := &musterv1.Rollout{Id: 2, Step: 1, DataPlanes: 100_000, Members: &musterv1.RolloutSteps{Current: []uint32{wire.Draw("a")}, Next: []uint32{wire.Draw("b")}}}
	s := Empty("g", 1).NextStaged(wire.NewVersion(1, 2), compile.Delta{}, compile.Delta{}, r)
	for node, step := range map[string]uint32{"a": 2, "b": 3, "c": 0} {
		inManifest := slices.ContainsFunc(s.counting(), func(d *musterv1.TypeDigest) bool {
			return d.GetTypeUrl() == wire.WatchedType && bytes.Contains(d.GetDigest(), wire.Sample(wire.Draw(node)).Bytes())
		})
		if counts := s.countsFor(wire.Draw(node)) != ""; s.StepOf(node) != step || counts != (step != 0) || inManifest != counts {
			t.Errorf("%s has the step %d, counts as an Envoy: %t, and as a gateway: %t", node, s.StepOf(node), counts, inManifest)
		}
	}
}
