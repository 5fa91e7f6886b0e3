package compile

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// splitPrefix begins the names of the clusters that traffic-split defines.
const splitPrefix = "traffic-split/"

const (
	routeActionField   protowire.Number = 2 // Route.route
	actionClusterField protowire.Number = 1 // RouteAction.cluster
)

// Upstream describes a cluster that serves requests or connections.
type Upstream struct {
	// Original is the name of the cluster, or of the cluster of which it is a route's copy. A copy has the same nodes
	// and active checks, but may eject nodes by itself.
	Original string
	// Source defines the nodes. It has its display name.
	Source *musterv1.ResourceKey
	// Title is what people call the upstream.
	Title string
	// Checked is set if it has an active health check.
	Checked bool
}

// Upstream describes a cluster. It is false if the cluster does not exist, or only gets the calls of plugins, such
// as mirrored requests. As for the other methods in this file, v must be the view that c was compiled from.
func (c *Compiled) Upstream(v state.View, cluster string) (Upstream, bool) {
	r := c.effective(Key{wire.ClusterType, cluster})
	if r == nil || len(r.Origins) == 0 {
		return Upstream{}, false
	}
	u, source := Upstream{Original: cluster, Checked: hasField(r.Body, clusterHealthChecks)}, r.Origins[0]
	var variant string
	switch {
	case strings.HasPrefix(cluster, splitPrefix):
		variant = " (traffic-split)"
	case cluster == routeCluster(source.ID):
		if u.Original, source = mainCluster(v, source); u.Original != cluster {
			variant = " (for " + display.Title(shownKey(v, r.Origins[0])) + ")"
		}
	case strings.HasPrefix(cluster, namedCluster(source.ID, "")):
		variant = " (" + namedUpstream(v, source, strings.TrimPrefix(cluster, namedCluster(source.ID, ""))) + ")"
	case source.Kind == musterv1.Kind_KIND_XDS_RESOURCE:
	case !slices.Contains([]string{serviceCluster(source.ID), upstreamCluster(source.ID), streamCluster(source.ID)}, cluster):
		return Upstream{}, false
	}
	u.Source = cmp.Or(shownKey(v, source), source.Proto())
	u.Title = display.Title(u.Source) + variant
	return u, true
}

// namedUpstream returns the display name of one of a service's upstreams.
func namedUpstream(v state.View, service resource.Key, id string) string {
	if e, found := v.Get(service); found {
		for _, u := range e.Resource.GetService().GetUpstreams() {
			if u.GetId() == id {
				return display.Name(&musterv1.Resource{Kind: &musterv1.Resource_Upstream{Upstream: u}})
			}
		}
	}
	return id
}

// mainCluster returns the cluster of the upstream that an object has, names or inherits, and the object that defines
// the upstream. The name is empty without one.
func mainCluster(v state.View, key resource.Key) (string, resource.Key) {
	e, found := v.Get(key)
	if !found {
		return "", key
	}
	r := e.Resource
	shared := cmp.Or(r.GetRoute().GetUpstreamId(), r.GetStreamRoute().GetUpstreamId(), r.GetService().GetUpstreamId())
	switch {
	case r.GetUpstream() != nil:
		return upstreamCluster(key.ID), key
	case r.GetRoute().GetUpstream() != nil:
		return routeCluster(key.ID), key
	case r.GetStreamRoute().GetUpstream() != nil:
		return streamCluster(key.ID), key
	case r.GetService().GetUpstream() != nil:
		return serviceCluster(key.ID), key
	case shared != "":
		return mainCluster(v, resource.Key{Kind: musterv1.Kind_KIND_UPSTREAM, ID: shared})
	}
	return mainCluster(v, resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: cmp.Or(r.GetRoute().GetServiceId(), r.GetStreamRoute().GetServiceId())})
}

// ClustersOf returns the clusters to which a route sends requests, or those that another object defines or names.
// The cluster of the object's own or inherited upstream comes first.
func (c *Compiled) ClustersOf(v state.View, key resource.Key) []string {
	main, _ := mainCluster(v, key)
	var clusters []string
	if key.Kind == musterv1.Kind_KIND_ROUTE {
		clusters = c.routedClusters(v, key.ID)
	} else {
		clusters = []string{main}
		if e, found := v.Get(key); found && key.Kind == musterv1.Kind_KIND_SERVICE {
			for _, ref := range resource.PluginReferences(e.Served()) {
				clusters = append(clusters, upstreamCluster(ref.To.ID))
			}
		}
		owned, _ := c.owned.Get([]byte(key.String()))
		for _, k := range owned {
			if k.TypeURL == wire.ClusterType {
				clusters = append(clusters, k.Name)
			}
		}
	}
	var first, others []string
	for _, name := range slices.Compact(slices.Sorted(slices.Values(clusters))) {
		if u, found := c.Upstream(v, name); found && u.Original == main {
			first = append(first, name)
		} else if found {
			others = append(others, name)
		}
	}
	return append(first, others...)
}

// routedClusters returns the clusters of a compiled route, with duplicates. All its placements have the same ones.
func (c *Compiled) routedClusters(v state.View, id string) (clusters []string) {
	placed, _ := c.routes.Get([]byte(id))
	if len(placed.placements) == 0 {
		return nil
	}
	service, route := (&requestTrace{view: v}).served(id)
	plugins := pluginsOf(v, service, route)
	if slices.ContainsFunc(plugins, abortsAll) { // a filter responds, so the Envoy route still has a cluster
		return nil
	}
	redirects := slices.ContainsFunc(plugins, upgradesAll) && withoutTLS(v, listenersOf(service, route))
	for cluster := range valuesAt(placed.placements[0].body, virtualHostRoutesField, routeActionField, actionClusterField) {
		// With nodes, the upstream is meant for requests that a trusted proxy has received over HTTPS.
		if !redirects || len(c.Nodes(v, string(cluster))) > 0 {
			clusters = append(clusters, string(cluster))
		}
	}
	return clusters
}

// upgradesAll reports whether a plugin redirects every plain HTTP request to HTTPS.
func upgradesAll(p plugin.Configured) bool {
	return p.Name == "redirect" && p.Config.GetFields()["http_to_https"].GetBoolValue() && p.Config.GetFields()["_meta"] == nil
}

// withoutTLS reports whether a route that names some listeners is served only over plain HTTP.
func withoutTLS(v state.View, listenerIDs []string) bool {
	return len(listenerIDs) > 0 && !slices.ContainsFunc(listenerIDs, func(id string) bool {
		e, found := v.Get(listenerKey(id))
		return !found || e.Served().GetListener().GetProtocol() == "https"
	})
}

// valuesAt yields the strings or messages at a path of fields in an encoded message. That takes a fraction of the
// time of decoding it.
func valuesAt(body []byte, path ...protowire.Number) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		if len(path) == 0 {
			yield(body)
			return
		}
		for rest := body; len(rest) > 0; {
			number, _, n := protowire.ConsumeField(rest)
			if n < 0 {
				return
			}
			if number == path[0] {
				field, _ := protowire.ConsumeBytes(rest[protowire.SizeTag(number):n])
				for value := range valuesAt(field, path[1:]...) {
					if !yield(value) {
						return
					}
				}
			}
			rest = rest[n:]
		}
	}
}

// abortsAll reports whether a plugin is a fault-injection that responds to every request.
func abortsAll(p plugin.Configured) bool {
	abort := p.Config.GetFields()["abort"].GetStructValue().GetFields()
	unconditional := p.Config.GetFields()["_meta"] == nil && abort["vars"] == nil
	unsampled := abort["percentage"] == nil || abort["percentage"].GetNumberValue() >= 100
	return p.Name == "fault-injection" && abort != nil && unconditional && unsampled
}

// InUse reports whether a route sends requests or connections to a cluster, which the object source defines. Raw
// routes are not considered.
func (c *Compiled) InUse(v state.View, source resource.Key, cluster string) bool {
	users := []iter.Seq[*state.Entry]{v.Referrers(source)}
	switch source.Kind {
	case musterv1.Kind_KIND_ROUTE, musterv1.Kind_KIND_STREAM_ROUTE:
		return slices.Contains(c.ClustersOf(v, source), cluster)
	case musterv1.Kind_KIND_SERVICE:
		users = append(users, v.RoutesOf(source.ID), v.StreamRoutesOf(source.ID))
	default:
	}
	for _, list := range users {
		for e := range list {
			if c.InUse(v, e.Key, cluster) {
				return true
			}
		}
	}
	return false
}

// Nodes returns the nodes of a cluster as they are configured, with addresses from secrets masked.
func (c *Compiled) Nodes(v state.View, cluster string) []*musterv1.TracedNode {
	r := c.effective(Key{wire.ClusterType, cluster})
	if r == nil {
		return nil
	}
	nodes, _ := c.publicNodes(v, r) // none if a raw cluster cannot be decoded
	return nodes
}
