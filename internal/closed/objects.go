package closed

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/loader"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Action is what [Objects] did with an object.
type Action struct {
	// Closed is set if the object was replaced by a closed one. Otherwise it was left out.
	Closed bool
	// Cause is the refused object: the object itself, or one that it depends on.
	Cause resource.Key
}

// Objects returns rs without the objects that problems refuse, and without admitting a request that
// those would have kept out. It does not modify rs.
//
// A route or stream route is closed if it is refused or depends on an object that is. A refused global
// rule that may restrict access closes all routes, and a refused certificate that verifies clients
// closes those of its names. Other refused objects are left out with their dependents.
//
// The result may have new problems, which only a compiler finds: call Objects again with those. done
// is empty if nothing changed.
func Objects(rs []*musterv1.Resource, problems resource.Problems) (kept []*musterv1.Resource, done map[resource.Key]Action) {
	own := map[resource.Key]resource.Problems{}
	for _, p := range problems {
		if !p.Warning {
			own[p.Object] = append(own[p.Object], p)
		}
	}
	causes := causesOf(rs, own)
	services := map[string]*musterv1.Service{}
	var guards []*musterv1.Resource // refused, and in front of routes that do not refer to them
	for _, r := range rs {
		if s := r.GetService(); s != nil {
			services[s.GetId()] = s
		}
		if _, refused := causes[resource.KeyOf(r)]; refused && (r.GetSsl().GetClient() != nil || restricts(r.GetGlobalRule())) {
			guards = append(guards, r)
		}
	}
	done = map[resource.Key]Action{}
	for _, r := range rs {
		key, route := resource.KeyOf(r), r.GetRoute()
		service := services[route.GetServiceId()]
		cause, refused := causes[key]
		if route != nil && !refused {
			if i := slices.IndexFunc(guards, func(g *musterv1.Resource) bool { return protects(g, route, service) }); i >= 0 {
				cause, refused = resource.KeyOf(guards[i]), true
			}
		}
		if !refused {
			kept = append(kept, r)
			continue
		}
		var replacements []*musterv1.Resource
		if route != nil {
			replacements = closeRoute(route, service, cause, own[key], causes)
		} else if r.GetStreamRoute() != nil {
			replacements = closeStream(r.GetStreamRoute(), causes)
		}
		switch same := len(replacements) == 1 && proto.Equal(replacements[0], r); {
		case same && route == nil: // its port is the problem, and it cannot take connections
			done[key] = Action{Cause: cause}
		case same:
			kept = append(kept, r)
		default:
			kept, done[key] = append(kept, replacements...), Action{Closed: len(replacements) > 0, Cause: cause}
		}
	}
	return kept, done
}

// causesOf maps the refused objects and their dependents to a refused object.
func causesOf(rs []*musterv1.Resource, refused map[resource.Key]resource.Problems) map[resource.Key]resource.Key {
	causes := map[resource.Key]resource.Key{}
	dependents := map[resource.Key][]resource.Key{}
	var queue []resource.Key
	for _, r := range rs {
		key := resource.KeyOf(r)
		for _, ref := range slices.Concat(resource.References(r), resource.PluginReferences(r), loader.References(r)) {
			dependents[ref.To] = append(dependents[ref.To], key)
		}
		if refused[key] != nil {
			causes[key], queue = key, append(queue, key)
		}
	}
	for ; len(queue) > 0; queue = queue[1:] {
		for _, key := range dependents[queue[0]] {
			if _, known := causes[key]; !known {
				causes[key], queue = causes[queue[0]], append(queue, key)
			}
		}
	}
	return causes
}

// restricts reports whether a global rule may restrict access. One without plugins was not understood.
func restricts(rule *musterv1.GlobalRule) bool {
	return rule != nil && (len(rule.GetPlugins()) == 0 || hasGuard(rule.GetPlugins()))
}

// protects reports whether a global rule or a certificate applies to some requests of a route.
func protects(guard *musterv1.Resource, r *musterv1.Route, service *musterv1.Service) bool {
	hosts := either(r.GetHosts(), service.GetHosts())
	covers := func(a, b string) bool {
		a, b = strings.ToLower(a), strings.ToLower(b)
		return a == b || (strings.HasPrefix(a, "*") && strings.HasSuffix(b, a[1:]))
	}
	return guard.GetGlobalRule() != nil || len(hosts) == 0 || slices.ContainsFunc(guard.GetSsl().GetSnis(), func(sni string) bool {
		return slices.ContainsFunc(hosts, func(host string) bool { return covers(sni, host) || covers(host, sni) })
	})
}

func closeRoute(r *musterv1.Route, service *musterv1.Service, cause resource.Key, problems resource.Problems, causes map[resource.Key]resource.Key) []*musterv1.Resource {
	why := "its " + strings.ReplaceAll(resource.KindName(cause.Kind), "_", " ") + " is invalid"
	if cause.Kind == musterv1.Kind_KIND_ROUTE {
		why = "the route is invalid"
	}
	for _, id := range either(r.GetListenerIds(), service.GetListenerIds()) {
		if _, gone := causes[resource.Key{Kind: musterv1.Kind_KIND_LISTENER, ID: id}]; gone {
			problems = append(slices.Clip(problems), resource.Problem{Path: "listener_ids"})
		}
	}
	var out []*musterv1.Resource
	for _, one := range Route(r, service, why, problems...) {
		out = append(out, &musterv1.Resource{Kind: &musterv1.Resource_Route{Route: one}})
	}
	return out
}

// closeStream returns a stream route without nodes, or nothing if it has no valid port or listener.
func closeStream(r *musterv1.StreamRoute, causes map[resource.Key]resource.Key) []*musterv1.Resource {
	if _, gone := causes[resource.Key{Kind: musterv1.Kind_KIND_LISTENER, ID: r.GetListenerId()}]; gone {
		return nil
	}
	out := proto.CloneOf(r)
	out.ServiceId, out.UpstreamId, out.Plugins, out.Upstream = "", "", nil, &musterv1.Upstream{Scheme: "tcp"}
	wrapped := &musterv1.Resource{Kind: &musterv1.Resource_StreamRoute{StreamRoute: out}}
	optional := map[string]*string{"name": &out.Name, "desc": &out.Desc, "sni": &out.Sni, "server_addr": &out.ServerAddr, "remote_addr": &out.RemoteAddr}
	refused, _ := resource.Validate(wrapped).Warnings()
	for _, p := range refused {
		switch field := optional[p.Path]; {
		case field != nil:
			*field = ""
		case strings.HasPrefix(p.Path, "labels"):
			out.Labels = nil
		default:
			return nil
		}
	}
	return []*musterv1.Resource{wrapped}
}
