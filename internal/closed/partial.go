package closed

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/precedence"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// The reasons why no object of a [Partial] may be applied.
const (
	// Unidentified is about a file, the other reasons are about an object.
	Unidentified = "--skip-invalid skips only objects that it can read and tell apart"

	GuardsAll    = "restricts access to all routes"
	MayGuard     = "may restrict access"
	UnknownMatch = "its requests are unknown, so they cannot be closed"
	OtherStream  = "it cannot be closed, and another stream route may take its connections"
)

var (
	// matchField matches the fields of routes, stream routes and services that decide which traffic is theirs.
	matchField = regexp.MustCompile(`^\.(uris?|paths|hosts?|hostnames?|domains?|methods|remote_addrs?|vars|priority|listener_ids?|sni|server_addr|server_port|service_id|path_prefix|routes|stream_routes)\b`)
	// misspelledMatch matches the hint for an unknown field without which a closed route would not get
	// all its requests.
	misspelledMatch = regexp.MustCompile(`"(hosts?|methods|remote_addrs?|vars|priority|listener_ids?|sni|server_addr|server_port|service_id|path_prefix|routes|stream_routes)"`)
	misspelledPath  = regexp.MustCompile(`"(uris?|paths)"`)
)

// Partial is a transaction that applies the valid objects of files to a group, and closes or leaves out
// the invalid ones. Its methods return a reason if that could admit a request which the files keep out, and
// "" if it is safe.
type Partial struct {
	// Resources are the objects that the transaction writes.
	Resources []*musterv1.Resource
	// Places has the objects that the files declare, including invalid ones.
	Places map[resource.Key]resource.Positions
	// Held has the objects that the group stores. Only its keys matter.
	Held map[resource.Key]*musterv1.StoredResource
}

// Unread returns the first problem of decoding that may hide a restriction, and the reason. The decoded
// objects lack the fields that such problems are about. Unread raises the priority of a route that may
// have lost a condition.
func (t Partial) Unread(problems resource.Problems) (resource.Problem, string) {
	objects := map[resource.Key]*musterv1.Resource{}
	for _, r := range t.Resources {
		objects[resource.KeyOf(r)] = r
	}
	guarded := guardedRoutes(objects)
	for _, p := range problems {
		r := objects[p.Object]
		if r == nil || (p.Code == resource.CodeDuplicate && p.Path == "") { // an object is missing
			return p, Unidentified
		}
		within := t.Places[p.Object].Locate(resource.Problems{{Object: p.Object}})[0].Within
		field := strings.TrimPrefix(p.Path, within)
		strange := p.Code == resource.CodeUnknown && p.Hint == "" && strings.Count(field, ".") == 1
		mayBePath := strange || (p.Code == resource.CodeUnknown && misspelledPath.MatchString(p.Hint))
		switch {
		case r.GetGlobalRule() != nil:
			return p, GuardsAll
		case r.GetSsl() != nil && (p.Code == resource.CodeUnknown || strings.HasPrefix(field, ".client")):
			return p, MayGuard
		case r.GetRoute() == nil && r.GetStreamRoute() == nil && r.GetService() == nil:
		case matchField.MatchString(field) || (p.Code == resource.CodeUnknown && misspelledMatch.MatchString(p.Hint)):
			return p, UnknownMatch
		case field != ".filter_func" && mayBePath && guarded[p.Object]:
			return p, UnknownMatch // the field may have more of its hosts or paths
		case r.GetRoute() != nil && (field == ".filter_func" || strange):
			// This may be a condition, without which it must still precede the other routes for its path.
			resource.SetRoutePriority(r.GetRoute(), precedence.Above(resource.RoutePriority(r.GetRoute())))
		}
	}
	return resource.Problem{}, ""
}

// guardedRoutes returns the routes that may restrict access, and the services that do or have such a route. A plugin
// config, and a service that is not in the files, are assumed to restrict it.
func guardedRoutes(objects map[resource.Key]*musterv1.Resource) map[resource.Key]bool {
	guarded := map[resource.Key]bool{}
	for key, r := range objects {
		route := r.GetRoute()
		service := objects[ServiceOf(route)].GetService()
		routeMayGuard := hasGuard(route.GetPlugins()) || route.GetPluginConfigId() != ""
		serviceMayGuard := route.GetServiceId() != "" && (service == nil || hasGuard(service.GetPlugins()))
		if routeMayGuard || serviceMayGuard {
			guarded[key], guarded[ServiceOf(route)] = true, true
		} else if hasGuard(r.GetService().GetPlugins()) {
			guarded[key] = true
		}
	}
	return guarded
}

// Indispensable returns why nothing can be applied without an object, or "" if closing routes makes up
// for it. Objects that affect the whole group also protect routes that are not in the files.
func (t Partial) Indispensable(r *musterv1.Resource, action Action, problems resource.Problems) string {
	route := r.GetRoute()
	switch key := resource.KeyOf(r); {
	case restricts(r.GetGlobalRule()):
		return GuardsAll
	case r.GetSettings() != nil, r.GetXdsResource() != nil, r.GetSsl().GetClient() != nil,
		r.GetPluginMetadata() != nil && catalog.IsGuard(key.ID),
		r.GetListener() != nil && t.Held[key] != nil,
		r.GetService().GetType() == "stream" && t.Held[key] != nil && (action.Cause == key || hasGuard(r.GetService().GetPlugins())):
		return MayGuard
	case r.GetStreamRoute() != nil:
		// Stream routes have no priority: one that loses a condition loses to narrower ones.
		widened := slices.ContainsFunc(problems, func(p resource.Problem) bool {
			return p.Object == key && slices.Contains([]string{"sni", "server_addr", "remote_addr"}, p.Path)
		})
		if (widened || !action.Closed) && t.hasOtherStreamRoute(key, !action.Closed) {
			return OtherStream
		}
	case route == nil:
	case len(route.GetUris()) == 0:
		return UnknownMatch
	case route.GetServiceId() != "" && t.Held[ServiceOf(route)] == nil:
		// A missing service may have hosts or a path prefix. That matters if the route, its stored version or the
		// service that was meant may restrict access.
		_, declared := t.Places[ServiceOf(route)]
		routeMayGuard := hasGuard(route.GetPlugins()) || route.GetPluginConfigId() != ""
		isStored := t.Held[key] != nil
		if !declared && (routeMayGuard || isStored || t.hasServiceLike(route.GetServiceId())) {
			return UnknownMatch
		}
	}
	return ""
}

// hasServiceLike reports whether an ID looks like a misspelling of a service of the files or the group.
func (t Partial) hasServiceLike(id string) bool {
	var ids []string
	for _, key := range slices.AppendSeq(slices.Collect(maps.Keys(t.Places)), maps.Keys(t.Held)) {
		if key.Kind == musterv1.Kind_KIND_SERVICE {
			ids = append(ids, key.ID)
		}
	}
	return resource.Nearest(id, ids) != ""
}

// hasOtherStreamRoute reports whether the files or the group have a stream route other than key. If stays
// is set, the stored version of key counts as another.
func (t Partial) hasOtherStreamRoute(key resource.Key, stays bool) bool {
	for other := range t.Held {
		if other.Kind == key.Kind && (other != key || stays) {
			return true
		}
	}
	return slices.ContainsFunc(t.Resources, func(r *musterv1.Resource) bool { return r.GetStreamRoute() != nil && resource.KeyOf(r) != key })
}

// LeftOpen returns a copy made by [Shared] that leaves one of its users open, and the reason. stored are the
// group's routes, plugin configs and consumers. copies has the keys of the copies among the resources, and
// moved the keys of the services for which [Moves] is true.
func (t Partial) LeftOpen(stored []*musterv1.StoredResource, copies, moved map[resource.Key]bool) (resource.Key, string) {
	after := map[resource.Key]*musterv1.Resource{}
	for _, sr := range stored {
		after[resource.KeyOf(sr.GetResource())] = sr.GetResource()
	}
	for _, r := range t.Resources {
		after[resource.KeyOf(r)] = r
	}
	for _, sr := range stored {
		user := after[resource.KeyOf(sr.GetResource())]
		config := after[resource.Key{Kind: musterv1.Kind_KIND_PLUGIN_CONFIG, ID: user.GetRoute().GetPluginConfigId()}]
		for _, ref := range resource.References(user) {
			switch {
			case !copies[ref.To]:
			case moved[ref.To]:
				return ref.To, fmt.Sprintf("its new hosts, path prefix or listeners cannot be closed for %s, which is not in the files", resource.KeyOf(user))
			case Escapes(user, config):
				return ref.To, fmt.Sprintf("its stored version cannot be closed for %s, whose plugins take precedence", resource.KeyOf(user))
			}
		}
	}
	return resource.Key{}, ""
}

// LeftRunning returns one of the outdated custom plugins that a stored object outside the files uses, and the reason. Their new
// versions are left out, and the stored ones may lack a check. Users in the files are closed instead.
func (t Partial) LeftRunning(stored []*musterv1.StoredResource, outdated map[resource.Key]bool) (resource.Key, string) {
	for _, sr := range stored {
		user := resource.KeyOf(sr.GetResource())
		for _, ref := range resource.CodeReferences(sr.GetResource()) {
			if _, declared := t.Places[user]; outdated[ref.To] && !declared {
				return ref.To, fmt.Sprintf("its stored version cannot be closed for %s, which is not in the files", user)
			}
		}
	}
	return resource.Key{}, ""
}

// Moves reports whether the new version of a service names a host, path prefix or listener that the stored one lacks.
func Moves(stored, service *musterv1.Service) bool {
	adds := func(old, list []string) bool {
		return slices.ContainsFunc(list, func(name string) bool { return !slices.Contains(old, name) })
	}
	return adds(stored.GetHosts(), service.GetHosts()) || adds(stored.GetListenerIds(), service.GetListenerIds()) ||
		(service.GetPathPrefix() != "" && service.GetPathPrefix() != stored.GetPathPrefix())
}

func hasGuard(plugins map[string]*structpb.Struct) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(plugins)), catalog.IsGuard)
}

// ServiceOf returns the key of a route's service. Its ID is empty if the route has none.
func ServiceOf(route *musterv1.Route) resource.Key {
	return resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: route.GetServiceId()}
}
