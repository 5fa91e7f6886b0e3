package cli

import (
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
)

var (
	// matchField matches the fields of routes, stream routes and services that decide which traffic is theirs.
	matchField = regexp.MustCompile(`^\.(uris?|paths|hosts?|methods|remote_addrs?|vars|priority|listener_ids?|sni|server_addr|server_port|service_id|path_prefix|routes|stream_routes)\b`)
	// misspelledMatch matches the hint for an unknown field without which a closed route would not get
	// all its requests.
	misspelledMatch = regexp.MustCompile(`"(hosts?|priority|service_id|path_prefix|routes|stream_routes)"`)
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
		switch {
		case r.GetGlobalRule() != nil:
			return s.refuse(p.Object, guardsAll)
		case r.GetSsl() != nil && (p.Code == resource.CodeUnknown || strings.HasPrefix(field, ".client")):
			return s.refuse(p.Object, mayGuard)
		case r.GetRoute() == nil && r.GetStreamRoute() == nil && r.GetService() == nil:
		case matchField.MatchString(field) || p.Code == resource.CodeUnknown && misspelledMatch.MatchString(p.Hint):
			return s.refuse(p.Object, unknownMatch)
		case field == ".filter_func" && r.GetRoute() != nil:
			// Without this condition it must still precede the other routes for its path.
			r.GetRoute().Priority = proto.Int32(max(r.GetRoute().GetPriority(), r.GetRoute().GetPriority()+1))
		}
	}
	return nil
}

// indispensable returns why nothing can be applied without an object, or "" if closing routes makes up
// for it. Objects that affect the whole group also protect routes that are not in the files.
func (s *skipping) indispensable(r *musterv1.Resource, action closed.Action) string {
	route := r.GetRoute()
	switch key := resource.KeyOf(r); {
	case r.GetGlobalRule() != nil && (len(r.GetGlobalRule().GetPlugins()) == 0 || hasGuard(r.GetGlobalRule().GetPlugins())):
		return guardsAll
	case r.GetSettings() != nil, r.GetXdsResource() != nil, r.GetSsl().GetClient() != nil,
		r.GetPluginMetadata() != nil && catalog.IsGuard(key.ID),
		r.GetService().GetType() == "stream" && s.held[key] != nil && hasGuard(r.GetService().GetPlugins()),
		!action.Closed && s.held[key] != nil && hasGuard(r.GetStreamRoute().GetPlugins()):
		return mayGuard
	case route == nil:
	case len(route.GetUris()) == 0:
		return unknownMatch
	case route.GetServiceId() != "" && (hasGuard(route.GetPlugins()) || route.GetPluginConfigId() != ""):
		if _, declared := s.places[serviceOf(route)]; !declared && s.held[serviceOf(route)] == nil {
			return unknownMatch // the missing service may have hosts or a path prefix
		}
	}
	return ""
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
