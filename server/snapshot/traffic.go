package snapshot

import (
	"encoding/binary"
	"slices"
	"sync"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

// RolloutStarted returns when the running rollout started, by the leader's clock; zero without one. s may be nil.
func (s *Snapshot) RolloutStarted() time.Time {
	if s == nil || s.cohort == nil {
		return time.Time{}
	}
	return s.cohort.started
}

// watchedPerStep is how many data planes of a step always count requests. A sample alone could miss a small step.
const watchedPerStep = 20

// stepsOf returns the fields steps and watched of a cohort.
func stepsOf(r *musterv1.Rollout) (steps map[uint32]uint32, watched []uint32) {
	steps = map[uint32]uint32{}
	for ahead, draws := range [][]uint32{r.GetMembers().GetCurrent(), r.GetMembers().GetNext()} {
		for _, draw := range draws {
			steps[draw] = r.GetStep() + 1 + uint32(ahead)
		}
		watched = append(watched, draws[:min(len(draws), watchedPerStep)]...)
	}
	return steps, watched
}

// StepOf returns the RouteTraffic.step of a data plane's requests. s may be nil.
func (s *Snapshot) StepOf(node string) uint32 {
	if s == nil || s.cohort == nil {
		return 0
	}
	return s.cohort.steps[wire.Draw(node)]
}

// counting returns the entries of a Manifest that tell which gateways count requests. The snapshot must have a rollout.
func (s *Snapshot) counting() []*musterv1.TypeDigest {
	types := []*musterv1.TypeDigest{{TypeUrl: wire.TrafficType, Count: s.cohort.rollout, Digest: s.sample().Bytes()}}
	if s.sample() > 1 && len(s.cohort.watched) > 0 {
		watched := &musterv1.TypeDigest{TypeUrl: wire.WatchedType}
		for _, draw := range s.cohort.watched {
			watched.Digest = binary.BigEndian.AppendUint32(watched.GetDigest(), draw)
		}
		types = append(types, watched)
	}
	return types
}

// sample returns which data planes of this side count requests. The snapshot must have a rollout.
func (s *Snapshot) sample() wire.Sample {
	if _, candidate := s.Side(); candidate {
		return wire.SampleOf(len(s.cohort.nodes))
	}
	return wire.SampleOf(s.cohort.dataPlanes - len(s.cohort.nodes))
}

// countsFor returns the side for which an Envoy counts requests for a rollout; empty if it does not.
func (s *Snapshot) countsFor(draw uint32) string {
	if rollout, _ := s.Side(); rollout == 0 || (!s.sample().Has(rollout, draw) && !slices.Contains(s.cohort.watched, draw)) {
		return ""
	}
	return s.logger()
}

// CountsForRollout reports whether the running rollout wants the requests of an Envoy on this side. s may be nil.
func (s *Snapshot) CountsForRollout(node string) bool { return s.countsFor(wire.Draw(node)) != "" }

// logger returns the name of the logger for this side.
func (s *Snapshot) logger() string {
	if _, candidate := s.Side(); candidate {
		return wire.TrafficCohort
	}
	return wire.TrafficRest
}

// trafficVariant selects a runtime layer, and is the key of the raw runtime layers with it. The zero value counts
// nothing, and a layer with a renewal expires.
type trafficVariant struct {
	side    string
	renewal uint8
}

// wanted is the one rule for whether an Envoy counts requests: if a rollout or a watcher wants them. A rollout's layer
// serves the watcher too, and must not expire.
func (s *Snapshot) wanted(view View) trafficVariant {
	if side := s.countsFor(view.Draw); side != "" || view.Watch == 0 {
		return trafficVariant{side: side}
	}
	return trafficVariant{s.logger(), view.Watch}
}

// CountsRequests reports whether a set of runtime layers makes an Envoy count requests. t may be nil.
func (t *Set) CountsRequests() bool {
	if t == nil {
		return false
	}
	held, _ := t.Get(wire.TrafficLayer)
	for v, set := range trafficLayers() {
		if layer, _ := set.Get(wire.TrafficLayer); layer.SameContent(held) {
			return v.side != ""
		}
	}
	return false
}

// runtimeLayers returns the group's raw runtime layers, and the one that switches an Envoy's counting unless
// a raw one has its name.
func (s *Snapshot) runtimeLayers(view View) *Set {
	wanted, k := s.wanted(view), s.types[wire.RuntimeType]
	if k == nil {
		return trafficLayers()[wanted]
	}
	raw := k.view(view.Client)
	if _, taken := raw.Get(wire.TrafficLayer); taken {
		return raw
	}
	return raw.variants.get(wanted, func() *Set {
		empty := newSet(&lineage{}, raw.version.Epoch) // its own lineage, because the side changes without a revision of raw
		e := empty.edit(raw.version)
		for r := range raw.All() {
			e.index(r, r.Rev)
		}
		layer, _ := trafficLayers()[wanted].Get(wire.TrafficLayer)
		e.index(layer, layer.Rev)
		e.dirty = true
		return e.commit(empty)
	})
}

// trafficLayers returns constant sets. They belong to no revision, so a new one sends none of them again.
var trafficLayers = sync.OnceValue(func() map[trafficVariant]*Set {
	sets := map[trafficVariant]*Set{}
	add := func(v trafficVariant) {
		layer := newResource(wire.RuntimeType, wire.TrafficLayer, "", wire.Version{}, compile.RenewedTrafficLayer(v.side, v.renewal), nil, compile.ViewAll)
		if v.renewal != 0 {
			layer.head = ttlField(wire.TrafficLease)
		}
		empty := newSet(&lineage{}, 0)
		e := empty.edit(wire.Version{})
		e.put(layer)
		sets[v] = e.commit(empty)
	}
	add(trafficVariant{})
	for renewal := range uint8(3) {
		add(trafficVariant{wire.TrafficCohort, renewal})
		add(trafficVariant{wire.TrafficRest, renewal})
	}
	return sets
})
