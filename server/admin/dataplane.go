package admin

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/wire"
)

// maxShownChanges bounds each list of changes of a GetDataPlaneResponse.
const maxShownChanges = 100

// GetDataPlane implements InspectService. It compares revisions, because only these are known of a data plane
// at another server or below a relay.
func (s *inspector) GetDataPlane(ctx context.Context, req *musterv1.GetDataPlaneRequest) (*musterv1.GetDataPlaneResponse, error) {
	if req.GetId() == "" {
		return nil, toStatus(requiredField("id"))
	}
	if err := s.checkCurrent(); err != nil {
		return nil, toStatus(err)
	}
	s.cfg.Refresh(ctx)
	s.catchUp(ctx) // after Refresh, so that no data plane seems to be ahead
	g, err := s.readGroup(ctx, req.GetGroup(), true)
	if err != nil {
		return nil, toStatus(err)
	}
	planes := s.planesOf(g, fleet.ListOptions{IDs: []string{req.GetId()}, Types: true, Health: true})
	if len(planes) == 0 {
		return nil, status.Errorf(codes.NotFound, "group %q has no data plane %q", g.ID(), req.GetId())
	}
	dp := planes[0]
	dp.UpstreamHealth = s.publicHealth(g.ID(), dp.GetUpstreamHealth(), hasNewestUpstreams(g, dp))
	names := namesOf(g)
	for _, n := range dp.GetUpstreamHealth().GetDown() {
		n.ClusterDisplayName = names.Instead(n.GetCluster())
	}
	resp := &musterv1.GetDataPlaneResponse{DataPlane: dp, Relays: relaysOnWay(dp, s.cfg.Fleet.Relays(g.ID())), Withheld: s.withheld(g)}
	resp.ServerVersion, _, _ = s.cfg.PeerInfo(dp.GetServer())
	compareConfiguration(g, resp)
	return resp, nil
}

// publicHealth returns a copy of a report without addresses that may be secrets.
func (s *inspector) publicHealth(group string, health *musterv1.UpstreamHealth, current bool) *musterv1.UpstreamHealth {
	view, compiled := state.View{}, compile.Empty()
	if g, c := s.cfg.Compiler.Current(group); g != nil {
		view, compiled = g.View(), c
	}
	health = proto.CloneOf(health)
	for _, n := range health.GetDown() {
		described := &musterv1.DownNodeStatus{Cluster: n.GetCluster(), Address: n.GetAddress()}
		compiled.DescribeNode(view, described, current)
		n.Cluster, n.Address = described.GetCluster(), described.GetAddress()
	}
	return health
}

// relaysOnWay returns the relay of each hop; one that is not known has only its id.
func relaysOnWay(dp *musterv1.DataPlane, all []*musterv1.Relay) []*musterv1.Relay {
	var way []*musterv1.Relay
	for i, hop := range dp.GetHops() {
		relay := &musterv1.Relay{Id: hop.GetRelay(), Agent: dp.GetAgent() && i == len(dp.GetHops())-1}
		if at := slices.IndexFunc(all, func(r *musterv1.Relay) bool { return r.GetId() == relay.GetId() && r.GetAgent() == relay.GetAgent() }); at >= 0 {
			relay = all[at]
		}
		way = append(way, relay)
	}
	return way
}

// compareConfiguration sets the counts and changes of a response from its data plane.
func compareConfiguration(g *state.Group, resp *musterv1.GetDataPlaneResponse) {
	dp := resp.GetDataPlane()
	resp.Rollout, resp.Candidate = g.Rollout().GetId(), getsCandidate(g, dp)
	expected := g.Stable().View()
	if resp.Candidate {
		expected = g.View()
	}
	var acknowledged state.View
	var unstaged []state.Change // from the acknowledged revision's candidate to its stable side
	switch revision, unknownSide := dp.GetRevision(), unknownSide(g, dp); {
	case revision > 0 && dp.GetEpoch() != g.Epoch():
		resp.NotComparable = fmt.Sprintf("its revision is of epoch %d, and a restore or recovery has put the group in epoch %d", dp.GetEpoch(), g.Epoch())
	case revision > g.Revision():
		resp.NotComparable = fmt.Sprintf("it has revision %d, and the group is at %d", revision, g.Revision())
	case unknownSide != 0:
		resp.NotComparable = fmt.Sprintf("its revision %d is part of rollout %d, and the history does not record which side it got", revision, unknownSide)
	default:
		changes, known := g.Changes(revision, g.Revision())
		if !known {
			resp.NotComparable = fmt.Sprintf("the history no longer has its revision %d; the oldest is %d", revision, g.Oldest())
			break
		}
		acknowledged, _ = g.At(revision)
		if r := g.Rollout(); r != nil && !resp.Candidate {
			changes = onSide(changes, g, expected, revision)
			for _, c := range g.Staged() {
				if revision >= r.GetId() {
					unstaged = append(unstaged, state.Change{Key: c.Key, Before: c.After, After: c.Before})
				}
			}
		}
		resp.Pending, resp.PendingTotal = shownChanges(changes)
		resp.PendingSecrets = renewedSince(revision, acknowledged, expected)
	}
	refused := refusedChanges(g, expected, dp)
	resp.Refused, _ = shownChanges(refused)
	counts := map[musterv1.Kind]*musterv1.ObjectCount{}
	count := func(e *state.Entry) *musterv1.ObjectCount {
		if counts[e.Key.Kind] == nil {
			counts[e.Key.Kind] = &musterv1.ObjectCount{Kind: e.Key.Kind}
		}
		return counts[e.Key.Kind]
	}
	for e := range expected.Entries() {
		count(e).Expected++
	}
	lacks := map[resource.Key]bool{}
	for _, c := range refused {
		lacks[c.Key] = c.Before == nil
	}
	for e := range acknowledged.Entries() {
		if !lacks[e.Key] {
			count(e).Acknowledged++
		}
	}
	for _, c := range unstaged {
		switch {
		case c.Before == nil && c.After != nil:
			count(c.After).Acknowledged++
		case c.Before != nil && c.After == nil && !lacks[c.Key]:
			count(c.Before).Acknowledged--
		}
	}
	maps.DeleteFunc(counts, func(_ musterv1.Kind, n *musterv1.ObjectCount) bool { return n.GetExpected()+n.GetAcknowledged() == 0 })
	resp.Objects = slices.SortedFunc(maps.Values(counts), func(a, b *musterv1.ObjectCount) int { return cmp.Compare(a.GetKind(), b.GetKind()) })
}

// renewedSince returns the first objects with secrets that are newer than a revision, but have the same content. The
// history does not record the changes of secrets.
func renewedSince(revision uint64, then, now state.View) (keys []*musterv1.ResourceKey) {
	for c := range state.Differences(then, now) {
		e := c.After
		if e == nil || e.Revision <= revision || len(keys) == maxShownChanges {
			continue
		}
		if c.Result() == musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED && len(resource.SecretRefs(e.Resource)) > 0 {
			keys = append(keys, display.Key(e.Resource))
		}
	}
	return keys
}

// getsCandidate reports whether a data plane is on the candidate side of the group's rollout.
func getsCandidate(g *state.Group, dp *musterv1.DataPlane) bool {
	_, member := slices.BinarySearch(g.Rollout().GetCohort(), dp.GetId())
	return member && dp.GetStageable()
}

// unknownSide returns the id of a rollout during which a data plane got its revision, if its side at that
// revision is not known; otherwise 0.
func unknownSide(g *state.Group, dp *musterv1.DataPlane) uint64 {
	revision := dp.GetRevision()
	if r := g.Rollout(); getsCandidate(g, dp) && r.GetId() <= revision && revision < r.GetStepRevision() {
		return r.GetId()
	}
	for r := range g.EndedRollouts() {
		if r.GetId() <= revision && revision < r.GetEndedRevision() {
			return r.GetId()
		}
	}
	return 0
}

// onSide converts the candidate's changes since a revision to those of the stable side.
func onSide(changes []state.Change, g *state.Group, stable state.View, since uint64) (converted []state.Change) {
	staged := stagedKeys(g)
	for _, c := range changes {
		if staged[c.Key] {
			if since >= g.Rollout().GetId() {
				continue
			}
			c.After, _ = stable.Get(c.Key)
		}
		if c.Before != c.After {
			converted = append(converted, c)
		}
	}
	return converted
}

func stagedKeys(g *state.Group) map[resource.Key]bool {
	staged := map[resource.Key]bool{}
	for _, k := range g.Rollout().GetStaged() {
		staged[resource.KeyFromProto(k)] = true
	}
	return staged
}

// refusedChanges compares the objects behind each refusal with the version that the data plane keeps serving, if
// the history has that.
func refusedChanges(g *state.Group, expected state.View, dp *musterv1.DataPlane) (changes []state.Change) {
	seen, staged := map[resource.Key]bool{}, stagedKeys(g)
	for _, r := range dp.GetRefusals() {
		serving, _, ok := wire.ParseVersion(r.GetServingVersion())
		if r.GetServingVersion() != "" && (!ok || serving.Epoch != g.Epoch()) {
			continue
		}
		before, known := g.At(serving.Revision)
		for _, object := range r.GetObjects() {
			if key := resource.KeyFromProto(object); known && !seen[key] {
				seen[key] = true
				c := state.Change{Key: key}
				c.Before, _ = before.Get(key)
				if staged[key] && serving.Revision >= g.Rollout().GetId() {
					c.Before, _ = g.Stable().View().Get(key) // the history has the candidate
				}
				c.After, _ = expected.Get(key)
				if c.Before != c.After {
					changes = append(changes, c)
				}
			}
		}
	}
	return changes
}

// shownChanges returns the first of the changes that change something, with secrets masked, and counts all.
func shownChanges(changes []state.Change) (shown []*musterv1.ResourceChange, total uint32) {
	for _, c := range changes {
		if c.Result() == musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED {
			continue
		}
		if total++; total <= maxShownChanges {
			shown = append(shown, c.Proto(true))
		}
	}
	redactAll(shown)
	return shown, total
}
