package compile

import (
	"slices"
	"sync"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// alternative is where a route sends some of its requests.
type alternative struct {
	// route lacks what depends on the URI.
	route *routev3.Route
	// when are the conditions beyond the route's.
	when []*conditions
	// below bounds the request's random number, of a million; 0 is for all.
	below uint32
}

// apply adds to a match what the alternative demands.
func (a *alternative) apply(m *routev3.RouteMatch) {
	for _, when := range a.when {
		m.Headers = slices.Concat(m.Headers, when.headers)
		m.QueryParameters = slices.Concat(m.QueryParameters, when.query)
		m.Cookies = slices.Concat(m.Cookies, when.cookies)
		m.FilterState = slices.Concat(m.FilterState, when.state)
	}
	if a.below > 0 {
		m.RuntimeFraction = &corev3.RuntimeFractionalPercent{DefaultValue: &typev3.FractionalPercent{
			Numerator: a.below, Denominator: typev3.FractionalPercent_MILLION,
		}}
	}
}

// alternatives lists where the route's requests go, in order; the last takes all that are
// left. Routes and not weighted clusters share requests out, so that each upstream keeps its
// own Host, retries and timeouts. Envoy compares one random number with all of a request's
// routes.
func (c *routeCompiler) alternatives(o *plugin.Output) []alternative {
	var list []alternative
	own := sync.OnceValue(func() *routev3.Route {
		up, cluster, found := c.upstream(o)
		if len(found) > 0 {
			c.resources = found // the same for all variants
		}
		return c.template(up, cluster, o)
	})
	if len(o.Splits) > 0 && o.Tuning != (plugin.Tuning{Cookie: o.Tuning.Cookie}) {
		c.problem("plugins.traffic-split", resource.CodeConflict, "limit-conn and api-breaker support only one upstream", "use a separate route for each upstream")
	}
	for _, split := range o.Splits {
		whens := [][]*conditions{nil}
		if len(split.Match) > 0 {
			whens = c.whens(split)
		}
		shares := c.shares(split, o, own)
		c.meter.expect(c.key, routeOverhead*(int64(len(list))+int64(len(whens))*int64(len(shares))))
		for _, when := range whens {
			for _, a := range shares {
				a.when = when
				list = append(list, a)
			}
		}
		if len(split.Match) == 0 {
			return list
		}
	}
	return append(list, alternative{route: own()})
}

// whens translates the conditions of a split, of which one must hold.
func (c *routeCompiler) whens(split plugin.Split) [][]*conditions {
	var out [][]*conditions
	for _, vars := range split.Match {
		when := &conditions{}
		c.when(when, vars.All, split.Origin, vars.Path)
		for _, one := range when.each() {
			out = append(out, []*conditions{one})
		}
	}
	return out
}

// splitUpstream returns the group's upstream with an id and its cluster, or else that of the route's service.
func (c *routeCompiler) splitUpstream(id string) (*routeUpstream, string) {
	up := c.sharedUpstream(id)
	if named := c.serviceUpstream(id); up == nil && named != nil {
		return named, namedCluster(c.service.GetId(), id)
	}
	return up, upstreamCluster(id)
}

// shares makes a route for each upstream of a split.
func (c *routeCompiler) shares(split plugin.Split, o *plugin.Output, own func() *routev3.Route) []alternative {
	var out []alternative
	var total, sum uint64
	for _, to := range split.To {
		total += uint64(to.Weight)
	}
	for _, to := range split.To {
		if to.Weight == 0 {
			continue
		}
		a := alternative{}
		if sum += uint64(to.Weight); sum < total {
			a.below = uint32(max(1, sum*1e6/total))
		}
		switch up, cluster := c.splitUpstream(to.ID); {
		case to.Upstream != nil:
			inline := reduceUpstream(to.Upstream.Upstream)
			c.checkUpstream(inline, split.Origin, to.Path+".upstream", o)
			a.route = c.template(inline, to.Upstream.Cluster, o)
		case to.ID == "":
			a.route = own()
		case up == nil:
			c.problems = append(c.problems, resource.Problem{
				Object: split.Origin, Path: to.Path + ".upstream_id", Code: resource.CodeReference,
				Message: "there is no upstream " + to.ID, Hint: "create it, or refer to another",
			})
		default:
			if cluster == upstreamCluster(to.ID) && c.serviceUpstream(to.ID) != nil {
				c.warn(split.Origin, to.Path+".upstream_id", "the group's upstream "+to.ID+" takes precedence over that of the service", "give one of them another id")
			}
			if cluster == upstreamCluster(to.ID) {
				c.checkUpstream(up, resource.Key{Kind: musterv1.Kind_KIND_UPSTREAM, ID: to.ID}, "", o)
			}
			a.route = c.template(up, cluster, o)
		}
		if a.route != nil && len(to.Add)+len(to.Remove)+len(to.ResponseAdd)+len(to.ResponseRemove) > 0 {
			a.route = proto.CloneOf(a.route)
			a.route.RequestHeadersToAdd = append(a.route.RequestHeadersToAdd, to.Add...)
			a.route.RequestHeadersToRemove = append(a.route.RequestHeadersToRemove, to.Remove...)
			// The route's own come last, since scripts rely on some of them.
			a.route.ResponseHeadersToAdd = slices.Concat(to.ResponseAdd, a.route.ResponseHeadersToAdd)
			a.route.ResponseHeadersToRemove = append(a.route.ResponseHeadersToRemove, to.ResponseRemove...)
		}
		c.expect(a.route)
		out = append(out, a)
	}
	return out
}

// clustersOf compiles the upstreams that an object's own plugins need.
func clustersOf(o *plugin.Output, m *meter, object resource.Key, hosts []string) ([]Resource, resource.Problems) {
	var out []Resource
	var problems resource.Problems
	for _, u := range o.Upstreams {
		resources, found := clusterOf(u.Cluster, u.Path, u.Upstream, connectTimeout(u.Upstream), u.Tuning, hosts...)
		m.planResources(object, resources)
		out = append(out, resources...)
		problems = append(problems, found...)
	}
	return out, problems
}
