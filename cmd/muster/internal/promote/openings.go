package promote

import (
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// openings warns of routes that lose a guard, and of promoted routes that lack one which they have in the source. The
// diff does not show the latter, because the guard is in an object that is not promoted.
func openings(puts []*musterv1.Resource, source, target Objects) (warnings resource.Problems) {
	result, promoted := Objects{}, Objects{}
	for _, r := range puts {
		promoted[resource.KeyOf(r)] = r
	}
	maps.Copy(result, target)
	maps.Copy(result, promoted)
	before, after, tested := guards(target), guards(result), guards(source)
	for key, has := range after {
		var lost, lacking []string
		for guard := range before[key] {
			if !has[guard] {
				lost = append(lost, guard)
			}
		}
		for guard := range tested[key] {
			if promoted[key] != nil && !has[guard] && !before[key][guard] {
				lacking = append(lacking, guard)
			}
		}
		warn := func(guards []string, text string) {
			if slices.Sort(guards); len(guards) > 0 {
				warnings = append(warnings, resource.Problem{Object: key, Warning: true, Message: strings.Replace(text, "GUARDS", strings.Join(guards, ", "), 1)})
			}
		}
		warn(lost, "is no longer restricted by GUARDS")
		warn(lacking, "is restricted by GUARDS in the source, but not in the target; check its service and the global rules")
	}
	slices.SortStableFunc(warnings, func(a, b resource.Problem) int { return strings.Compare(a.Object.ID, b.Object.ID) })
	return warnings
}

// guards returns, for each route, the plugins and fields that decide who may call it.
func guards(objects Objects) map[resource.Key]map[string]bool {
	enabled := func(into map[string]bool, plugins map[string]*structpb.Struct) {
		for name, config := range plugins {
			if isGuard(name) {
				into[name] = !get(config, "_meta.disable").GetBoolValue()
			}
		}
	}
	global := map[string]bool{}
	for _, r := range objects {
		enabled(global, r.GetGlobalRule().GetPlugins())
	}
	all := map[resource.Key]map[string]bool{}
	for key, r := range objects {
		route := r.GetRoute()
		if route == nil {
			continue
		}
		service := objects[resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: route.GetServiceId()}].GetService()
		has := map[string]bool{
			"hosts":        firstOf(route.GetHosts(), service.GetHosts()) != nil,
			"listener_ids": firstOf(route.GetListenerIds(), service.GetListenerIds()) != nil,
			"remote_addrs": len(route.GetRemoteAddrs()) > 0,
		}
		enabled(has, service.GetPlugins())
		enabled(has, objects[resource.Key{Kind: musterv1.Kind_KIND_PLUGIN_CONFIG, ID: route.GetPluginConfigId()}].GetPluginConfig().GetPlugins())
		enabled(has, route.GetPlugins())
		for name, on := range global {
			has[name] = has[name] || on
		}
		maps.DeleteFunc(has, func(_ string, on bool) bool { return !on })
		all[key] = has
	}
	return all
}

// isGuard reports whether a plugin decides who gets in. The two exceptions check only the form of a request.
func isGuard(name string) bool {
	return catalog.PluginNamed(name).Is(catalog.Guard) && name != "degraphql" && name != "request-validation"
}
