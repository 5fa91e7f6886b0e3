package dataplane

import (
	"iter"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// Candidate reports whether the state is the candidate side of a rollout.
func (s *State) Candidate() bool {
	return slices.ContainsFunc(s.Manifest().GetTypes(), func(t *musterv1.TypeDigest) bool { return t.GetTypeUrl() == wire.CandidateType })
}

// inCohort reports whether a state of RelayType has a rollout whose cohort includes a data plane.
func (s *State) inCohort(node string) bool {
	r, ok := s.Get(RelayType, wire.RelayedName(wire.ViewAll, wire.StagedType, wire.StagedRollout))
	var rollout musterv1.Rollout
	return ok && node != "" && proto.Unmarshal(r.Body.GetValue(), &rollout) == nil && slices.Contains(rollout.GetCohort(), node)
}

// relayedCandidate returns the resources that a state of RelayType would have if the candidate were stable.
func (s *State) relayedCandidate() iter.Seq[*Resource] {
	var all []*Resource
	replaced := map[[2]string]bool{} // by type and name
	for r := range s.All(RelayType) {
		_, outer, staged, _ := wire.ParseRelayedName(r.Name)
		if _, typeURL, name, ok := wire.ParseRelayedName(staged); ok && outer == wire.StagedType {
			replaced[[2]string{typeURL, name}] = true
			all = append(all, &Resource{Name: staged, Version: r.Version, Body: &anypb.Any{TypeUrl: typeURL, Value: r.Body.GetValue()}})
		}
	}
	for r := range s.All(RelayType) {
		if _, typeURL, name, _ := wire.ParseRelayedName(r.Name); !replaced[[2]string{typeURL, name}] {
			all = append(all, r)
		}
	}
	return slices.Values(all)
}
