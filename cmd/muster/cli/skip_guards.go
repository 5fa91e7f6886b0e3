package cli

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/closed"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// The reasons why --skip-invalid applies nothing.
const (
	guardsAll    = "restricts access to all routes"
	mayGuard     = "may restrict access"
	unknownMatch = "its requests are unknown, so they cannot be closed"
	otherStream  = "it cannot be closed, and another stream route may take its connections"
)

var (
	// matchField matches the fields of routes, stream routes and services that decide which traffic is theirs.
	matchField = regexp.MustCompile(`^\.(uris?|paths|hosts?|hostnames?|domains?|methods|remote_addrs?|vars|priority|listener_ids?|sni|server_addr|server_port|service_id|path_prefix|routes|stream_routes)\b`)
	// misspelledMatch matches the hint for an unknown field without which a closed route would not get
	// all its requests.
	misspelledMatch = regexp.MustCompile(`"(hosts?|methods|remote_addrs?|vars|priority|listener_ids?|sni|server_addr|server_port|service_id|path_prefix|routes|stream_routes)"`)
	misspelledPath  = regexp.MustCompile(`"(uris?|paths)"`)
)

// checkUnread returns an error if --skip-invalid cannot tell what the problems of decoding hide. The
// decoded objects lack whatever these problems are about.
func (s *source) checkUnread(problems resource.Problems) error {
	objects := map[resource.Key]*musterv1.Resource{}
	for _, r := range s.resources {
		objects[resource.KeyOf(r)] = r
	}
	for _, p := range problems {
		r := objects[p.Object]
		if r == nil || p.Code == resource.CodeDuplicate && p.Path == "" { // an object is missing
			return &usageError{
				err: &invalidError{problems: inOrder(s.skipped)},
				try: "fix " + p.File + " first: --skip-invalid skips only objects that it can read and tell apart",
			}
		}
		within := s.places[p.Object].Locate(resource.Problems{{Object: p.Object}})[0].Within
		field := strings.TrimPrefix(p.Path, within)
		strange := p.Code == resource.CodeUnknown && p.Hint == "" && strings.Count(field, ".") == 1
		switch {
		case r.GetGlobalRule() != nil:
			return s.refuse(p.Object, guardsAll)
		case r.GetSsl() != nil && (p.Code == resource.CodeUnknown || strings.HasPrefix(field, ".client")):
			return s.refuse(p.Object, mayGuard)
		case r.GetRoute() == nil && r.GetStreamRoute() == nil && r.GetService() == nil:
		case matchField.MatchString(field) || p.Code == resource.CodeUnknown && misspelledMatch.MatchString(p.Hint):
			return s.refuse(p.Object, unknownMatch)
		case field != ".filter_func" && (strange || p.Code == resource.CodeUnknown && misspelledPath.MatchString(p.Hint)) && guardsRoutes(r, objects):
			return s.refuse(p.Object, unknownMatch) // the field may have more of its hosts or paths
		case r.GetRoute() != nil && (field == ".filter_func" || strange):
			// This may be a condition, without which it must still precede the other routes for its path.
			r.GetRoute().Priority = proto.Int32(max(r.GetRoute().GetPriority(), r.GetRoute().GetPriority()+1))
		}
	}
	return nil
}

// guardsRoutes reports whether a route, or one of a service's routes, may restrict access. That is assumed
// of what it inherits from outside the files.
func guardsRoutes(r *musterv1.Resource, objects map[resource.Key]*musterv1.Resource) bool {
	if route := r.GetRoute(); route != nil {
		service := objects[serviceOf(route)].GetService()
		return hasGuard(route.GetPlugins()) || route.GetPluginConfigId() != "" || route.GetServiceId() != "" && (service == nil || hasGuard(service.GetPlugins()))
	}
	for _, other := range objects {
		if route := other.GetRoute(); route != nil && serviceOf(route) == resource.KeyOf(r) && guardsRoutes(other, objects) {
			return true
		}
	}
	return hasGuard(r.GetService().GetPlugins())
}

// indispensable returns why nothing can be applied without an object, or "" if closing routes makes up
// for it. Objects that affect the whole group also protect routes that are not in the files.
func (s *skipping) indispensable(r *musterv1.Resource, action closed.Action, problems resource.Problems) string {
	route := r.GetRoute()
	switch key := resource.KeyOf(r); {
	case r.GetGlobalRule() != nil && (len(r.GetGlobalRule().GetPlugins()) == 0 || hasGuard(r.GetGlobalRule().GetPlugins())):
		return guardsAll
	case r.GetSettings() != nil, r.GetXdsResource() != nil, r.GetSsl().GetClient() != nil,
		r.GetPluginMetadata() != nil && catalog.IsGuard(key.ID),
		r.GetListener() != nil && s.held[key] != nil,
		r.GetService().GetType() == "stream" && s.held[key] != nil && (action.Cause == key || hasGuard(r.GetService().GetPlugins())):
		return mayGuard
	case r.GetStreamRoute() != nil:
		// Stream routes have no priority: one that loses a condition loses to narrower ones.
		widened := slices.ContainsFunc(problems, func(p resource.Problem) bool {
			return p.Object == key && slices.Contains([]string{"sni", "server_addr", "remote_addr"}, p.Path)
		})
		if (widened || !action.Closed) && s.hasOtherStreamRoute(key, !action.Closed) {
			return otherStream
		}
	case route == nil:
	case len(route.GetUris()) == 0:
		return unknownMatch
	case route.GetServiceId() != "" && s.held[serviceOf(route)] == nil:
		// A missing service may have hosts or a path prefix. That matters if the route, its stored version or the
		// service that was meant may restrict access.
		_, declared := s.places[serviceOf(route)]
		if !declared && (hasGuard(route.GetPlugins()) || route.GetPluginConfigId() != "" || s.held[key] != nil || s.hasServiceLike(route.GetServiceId())) {
			return unknownMatch
		}
	}
	return ""
}

// hasServiceLike reports whether an ID looks like a misspelling of a service of the files or the group.
func (s *skipping) hasServiceLike(id string) bool {
	var ids []string
	for _, key := range slices.AppendSeq(slices.Collect(maps.Keys(s.places)), maps.Keys(s.held)) {
		if key.Kind == musterv1.Kind_KIND_SERVICE {
			ids = append(ids, key.ID)
		}
	}
	return resource.Nearest(id, ids) != ""
}

// hasOtherStreamRoute reports whether the files or the group have a stream route besides one of the files,
// whose stored version counts if it stays.
func (s *skipping) hasOtherStreamRoute(key resource.Key, stays bool) bool {
	for other := range s.held {
		if other.Kind == key.Kind && (other != key || stays) {
			return true
		}
	}
	return slices.ContainsFunc(s.resources, func(r *musterv1.Resource) bool { return r.GetStreamRoute() != nil && resource.KeyOf(r) != key })
}

// checkCopies returns an error if a closed copy of a stored object would leave one of its users open.
// Plugins of the same name replace those that close it.
func (s *skipping) checkCopies(ctx context.Context) error {
	if len(s.copies) == 0 {
		return nil
	}
	stored, _, err := s.client.list(ctx, s.revision, false, musterv1.Kind_KIND_ROUTE, musterv1.Kind_KIND_PLUGIN_CONFIG, musterv1.Kind_KIND_CONSUMER)
	if err != nil {
		return err
	}
	after := map[resource.Key]*musterv1.Resource{}
	for _, sr := range stored {
		after[resource.KeyOf(sr.GetResource())] = sr.GetResource()
	}
	for _, r := range s.resources {
		after[resource.KeyOf(r)] = r
	}
	for _, sr := range stored {
		user := after[resource.KeyOf(sr.GetResource())]
		config := after[resource.Key{Kind: musterv1.Kind_KIND_PLUGIN_CONFIG, ID: user.GetRoute().GetPluginConfigId()}]
		for _, ref := range resource.References(user) {
			switch {
			case !s.copies[ref.To]:
			case s.moved[ref.To]:
				return s.refuse(ref.To, fmt.Sprintf("its new hosts, path prefix or listeners cannot be closed for %s, which is not in the files", resource.KeyOf(user)))
			case closed.Escapes(user, config):
				return s.refuse(ref.To, fmt.Sprintf("its stored version cannot be closed for %s, whose plugins take precedence", resource.KeyOf(user)))
			}
		}
	}
	return nil
}

// moves reports whether the new version of a service names a host, path prefix or listener that the stored one lacks.
func moves(stored, service *musterv1.Service) bool {
	adds := func(old, list []string) bool {
		return slices.ContainsFunc(list, func(name string) bool { return !slices.Contains(old, name) })
	}
	return adds(stored.GetHosts(), service.GetHosts()) || adds(stored.GetListenerIds(), service.GetListenerIds()) ||
		service.GetPathPrefix() != "" && service.GetPathPrefix() != stored.GetPathPrefix()
}

func hasGuard(plugins map[string]*structpb.Struct) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(plugins)), catalog.IsGuard)
}

// refuse returns the error for an invalid object without which nothing can be applied.
func (s *source) refuse(key resource.Key, why string) error {
	s.skipped = append(s.skipped, at(resource.Problem{
		Code: resource.CodeInvalid, Message: why + ": nothing is applied without it", Hint: "fix it, or remove it from the files",
	}, s.places[key], key))
	return &invalidError{problems: inOrder(s.skipped)}
}
