package admin

import (
	"context"
	"slices"

	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/health"
	"github.com/musterhq/muster/server/internal/listing"
)

// Limits of a DescribeObjectResponse.
const (
	maxDescribedUpstreams = 20
	maxUses               = 100
)

// DescribeObject implements InspectService.
func (s *inspector) DescribeObject(ctx context.Context, req *musterv1.DescribeObjectRequest) (*musterv1.DescribeObjectResponse, error) {
	key := resource.KeyFromProto(req.GetKey())
	if resource.KindName(key.Kind) == "unknown" || key.ID == "" {
		return nil, toStatus(requiredField("key"))
	}
	ctx, cancel := withDeadline(ctx, commitTimeout)
	defer cancel()
	g, compiled, err := s.published(ctx, req.GetGroup(), Compiler.Current)
	if err != nil {
		return nil, toStatus(err)
	}
	view := g.View()
	e, found := view.Get(key)
	if !found {
		return nil, toStatus(&state.NotFoundError{Group: g.ID(), Key: key})
	}
	resp, upstreams := compiled.Describe(view, e), s.healthOf(g.ID())
	resp.Key, resp.Summary, resp.Uses = display.Key(e.Resource), summaryOf(view, e, upstreams), usesOf(view, e)
	if route := e.Resource.GetRoute(); route != nil {
		resp.Methods, resp.Conditions = route.GetMethods(), uint32(len(route.GetVars().GetValues())+min(1, len(route.GetRemoteAddrs())))
	}
	for i, note := range resp.GetNotes() {
		resp.Notes[i] = namesOf(g).In(note)
	}
	clusters := compiled.ClustersOf(view, key)
	for _, cluster := range clusters[:min(len(clusters), maxDescribedUpstreams)] {
		u, _ := compiled.Upstream(view, cluster)
		up := &musterv1.TracedUpstream{Cluster: cluster, Source: u.Source, Nodes: compiled.Nodes(view, cluster)}
		upstreams.Describe(up)
		resp.Upstreams = append(resp.Upstreams, up)
	}
	return resp, nil
}

func summaryOf(view state.View, e *state.Entry, upstreams *health.Group) *musterv1.ObjectSummary {
	summary := listing.Summary(view, e)
	summary.Health, summary.Upstream = upstreams.Object(e.Key)
	return summary
}

// usesOf returns the objects that an entry belongs to or refers to.
func usesOf(view state.View, e *state.Entry) (keys []*musterv1.ResourceKey) {
	var seen []resource.Key
	for _, ref := range slices.Concat(resource.References(e.Resource), resource.PluginReferences(e.Resource), resource.CodeReferences(e.Resource)) {
		if to, found := view.Get(ref.To); found && len(seen) < maxUses && !slices.Contains(seen, ref.To) {
			seen, keys = append(seen, ref.To), append(keys, display.Key(to.Resource))
		}
	}
	return keys
}
