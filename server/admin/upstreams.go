package admin

import (
	"cmp"
	"context"
	"maps"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/internal/health"
	"github.com/musterhq/muster/wire"
)

// Limits of a GetUpstreamStatusResponse.
const (
	maxDownNodes   = 1000
	maxNamedIDs    = 20
	maxProbeErrors = 3
)

// GetUpstreamStatus implements InspectService.
func (s *inspector) GetUpstreamStatus(ctx context.Context, req *musterv1.GetUpstreamStatusRequest) (*musterv1.GetUpstreamStatusResponse, error) {
	ctx, cancel := withDeadline(ctx, commitTimeout)
	defer cancel()
	g, compiled, err := s.published(ctx, req.GetGroup(), Compiler.Current)
	if err != nil {
		return nil, toStatus(err)
	}
	s.cfg.Refresh(ctx)
	planes := s.cfg.Fleet.List(g.ID(), fleet.ListOptions{Health: true})
	resp := upstreamStatus(planes)
	resp.CheckedUpstreams, resp.UncheckedUpstreams = compiled.CountUpstreams()
	unhealthy := s.healthOf(g.ID()).Unhealthy()
	resp.Unhealthy = unhealthy[:min(len(unhealthy), maxDownNodes)]
	current := map[[2]string]bool{}
	for _, dp := range planes {
		if hasNewestUpstreams(g, dp) {
			for _, n := range dp.GetUpstreamHealth().GetDown() {
				current[[2]string{n.GetCluster(), n.GetAddress()}] = true
			}
		}
	}
	for _, n := range resp.GetDown() {
		compiled.DescribeNode(g.View(), n, current[[2]string{n.GetCluster(), n.GetAddress()}])
	}
	return resp, nil
}

// healthOf judges the upstreams that this server serves for a group.
func (s *Service) healthOf(group string) *health.Group {
	return health.Of(health.Served(s.cfg.Compiler, group), s.cfg.Fleet.HealthReports(group))
}

// upstreamStatus merges the reports of data planes, which are sorted by id.
func upstreamStatus(planes []*musterv1.DataPlane) *musterv1.GetUpstreamStatusResponse {
	resp := &musterv1.GetUpstreamStatusResponse{}
	nodes := map[[2]string]*musterv1.DownNodeStatus{}
	for _, dp := range planes {
		report := dp.GetUpstreamHealth()
		switch {
		case dp.GetState() == musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE:
			resp.Offline++
			continue
		case report == nil, report.GetOmitted() > 0, !hasRevision(dp), refusesUpstream(dp, func(name string) bool { return name == "" }):
			resp.Unknown++
			resp.UnknownIds = appendID(resp.UnknownIds, dp)
		default:
			resp.Reporting++
		}
		for _, down := range report.GetDown() {
			key := [2]string{down.GetCluster(), down.GetAddress()}
			n := nodes[key]
			if n == nil {
				n = &musterv1.DownNodeStatus{Cluster: down.GetCluster(), Address: down.GetAddress(), Since: down.GetSince()}
				nodes[key] = n
			}
			n.DataPlanes++
			n.DataPlaneIds = appendID(n.DataPlaneIds, dp)
			if down.GetSince().AsTime().Before(n.GetSince().AsTime()) {
				n.Since = down.GetSince()
			}
			if text := down.GetProbeError(); text != "" && len(n.ProbeErrors) < maxProbeErrors && !slices.Contains(n.ProbeErrors, text) {
				n.ProbeErrors = append(n.ProbeErrors, text)
			}
			if at, found := slices.BinarySearch(n.Reasons, down.GetReason()); !found && down.GetReason().Descriptor().Values().ByNumber(down.GetReason().Number()) != nil {
				n.Reasons = slices.Insert(n.Reasons, at, down.GetReason())
			}
		}
	}
	down := slices.SortedFunc(maps.Values(nodes), func(a, b *musterv1.DownNodeStatus) int {
		return cmp.Or(cmp.Compare(b.GetDataPlanes(), a.GetDataPlanes()), cmp.Compare(a.GetCluster(), b.GetCluster()), cmp.Compare(a.GetAddress(), b.GetAddress()))
	})
	resp.Down, resp.DownTotal = down[:min(len(down), maxDownNodes)], uint32(len(down))
	return resp
}

func hasRevision(dp *musterv1.DataPlane) bool {
	return dp.GetState() != musterv1.DataPlaneState_DATA_PLANE_STATE_STALE && dp.GetRevision() == dp.GetGroupRevision()
}

// refusesUpstream reports whether a data plane refuses a cluster, or its endpoints, whose name matches. The name is
// empty if the refusal could not be traced to one.
func refusesUpstream(dp *musterv1.DataPlane, matches func(name string) bool) bool {
	return slices.ContainsFunc(dp.GetRefusals(), func(r *musterv1.Refusal) bool {
		return (r.GetTypeUrl() == wire.ClusterType || r.GetTypeUrl() == wire.EndpointType) && matches(r.GetResourceName())
	})
}

// hasNewestUpstreams reports whether a data plane checks all nodes that the group, or its candidate, has now.
func hasNewestUpstreams(g *state.Group, dp *musterv1.DataPlane) bool {
	return hasRevision(dp) && !refusesUpstream(dp, func(string) bool { return true }) && (g.Rollout() == nil || getsCandidate(g, dp))
}

func appendID(ids []string, dp *musterv1.DataPlane) []string {
	if len(ids) >= maxNamedIDs {
		return ids
	}
	return append(ids, dp.GetId())
}
