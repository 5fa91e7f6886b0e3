package promote

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Kinds returns the kinds that are promoted.
func Kinds() []musterv1.Kind {
	return []musterv1.Kind{musterv1.Kind_KIND_SERVICE, musterv1.Kind_KIND_ROUTE, musterv1.Kind_KIND_PLUGIN_CONFIG, musterv1.Kind_KIND_GLOBAL_RULE}
}

// Objects are objects by key.
type Objects map[resource.Key]*musterv1.Resource

// Select returns the keys of the named objects, of the routes of named services, and of the plugin configs of
// all those routes, in key order. Without names it returns all that can be promoted.
func Select(source Objects, named []resource.Key) []resource.Key {
	var keys []resource.Key
	for key, r := range source {
		service := resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: r.GetRoute().GetServiceId()}
		if !slices.Contains(Kinds(), key.Kind) || len(named) > 0 && !slices.Contains(named, key) && !slices.Contains(named, service) {
			continue
		}
		if keys = append(keys, key); r.GetRoute().GetPluginConfigId() != "" {
			keys = append(keys, resource.Key{Kind: musterv1.Kind_KIND_PLUGIN_CONFIG, ID: r.GetRoute().GetPluginConfigId()})
		}
	}
	slices.SortFunc(keys, func(a, b resource.Key) int { return strings.Compare(a.String(), b.String()) })
	return slices.Compact(keys)
}

// Promote returns the selected objects as the target is to have them. source and target have masked secrets.
// Each field that belongs to an environment comes from the object in given, or else from that in target; the problems say
// where neither has it.
func Promote(keys []resource.Key, source, target, given Objects) (puts []*musterv1.Resource, problems resource.Problems) {
	foreign := addresses(source)
	for address := range addresses(target) {
		delete(foreign, address)
	}
	for _, key := range keys {
		l := &localizer{foreign: foreign}
		r := l.object(proto.CloneOf(source[key]), given[key], target[key])
		if given[key] != nil {
			r, _, _ = resource.Unmask(r, given[key])
		}
		_, _, secrets := resource.Unmask(r, target[key]) // the server fills in the target's
		for _, path := range append(l.missing, secrets...) {
			problems = append(problems, resource.Problem{
				Object: key, Path: path, Code: resource.CodeRequired,
				Message: "is not copied between groups, and the target does not have it", Hint: "give the object with this field in a file, with -f",
			})
		}
		puts = append(puts, r)
	}
	return puts, problems
}

func upstreamsOf(r *musterv1.Resource) []*musterv1.Upstream {
	return append([]*musterv1.Upstream{r.GetUpstream(), r.GetService().GetUpstream(), r.GetRoute().GetUpstream()}, r.GetService().GetUpstreams()...)
}

// addresses returns the ways in which plugins may name the nodes of some objects.
func addresses(objects Objects) map[string]bool {
	all := map[string]bool{}
	for _, r := range objects {
		for _, u := range upstreamsOf(r) {
			for _, n := range u.GetNodes() {
				all[net.JoinHostPort(n.GetHost(), strconv.Itoa(int(n.GetPort())))] = true
				if port := n.GetPort(); port == 0 || port == 80 || port == 443 {
					all[n.GetHost()] = true
				}
			}
		}
	}
	return all
}

// localizer replaces what belongs to the source's environment in one object.
type localizer struct {
	// foreign holds the addresses of nodes that only the source has.
	foreign map[string]bool
	// missing lists the fields for which the target has no value.
	missing []string
}

// object takes each value from given, or else from target. Both may be nil.
func (l *localizer) object(r, given, target *musterv1.Resource) *musterv1.Resource {
	switch k := r.GetKind().(type) {
	case *musterv1.Resource_Service:
		s, g, t := k.Service, given.GetService(), target.GetService()
		s.Hosts = l.hosts(s.GetHosts(), g.GetHosts(), t.GetHosts(), target != nil)
		l.upstream("upstream", s.GetUpstream(), g.GetUpstream(), t.GetUpstream())
		for i, u := range s.GetUpstreams() {
			l.upstream(fmt.Sprintf("upstreams[%d]", i), u, upstreamOf(g, u), upstreamOf(t, u))
		}
		l.plugins(s.GetPlugins(), g.GetPlugins(), t.GetPlugins())
	case *musterv1.Resource_Route:
		route, g, t := k.Route, given.GetRoute(), target.GetRoute()
		route.Hosts = l.hosts(route.GetHosts(), g.GetHosts(), t.GetHosts(), target != nil)
		l.upstream("upstream", route.GetUpstream(), g.GetUpstream(), t.GetUpstream())
		l.plugins(route.GetPlugins(), g.GetPlugins(), t.GetPlugins())
	case *musterv1.Resource_PluginConfig:
		l.plugins(k.PluginConfig.GetPlugins(), given.GetPluginConfig().GetPlugins(), target.GetPluginConfig().GetPlugins())
	case *musterv1.Resource_GlobalRule:
		l.plugins(k.GlobalRule.GetPlugins(), given.GetGlobalRule().GetPlugins(), target.GetGlobalRule().GetPlugins())
	}
	return r
}

// upstreamOf returns the service's upstream with the id of another, or with its name if one of them has no id.
func upstreamOf(s *musterv1.Service, like *musterv1.Upstream) *musterv1.Upstream {
	for _, u := range s.GetUpstreams() {
		if u.GetId() != "" && like.GetId() != "" {
			if u.GetId() == like.GetId() {
				return u
			}
		} else if u.GetName() != "" && u.GetName() == like.GetName() {
			return u
		}
	}
	return nil
}

// hosts refuses to turn a restriction to some hosts into none, unless the target's object has chosen that before.
func (l *localizer) hosts(source, given, target []string, exists bool) []string {
	if len(given) > 0 {
		return given
	}
	if len(source) > 0 && !exists {
		l.missing = append(l.missing, "hosts")
	}
	return target
}

// upstream replaces the nodes, and everything that names or authenticates them.
func (l *localizer) upstream(path string, u, given, target *musterv1.Upstream) {
	own := cmp.Or(given, target)
	switch {
	case u == nil:
		return
	case own == nil:
		l.missing = append(l.missing, path+".nodes")
		u.Tls = nil
		return
	case target != nil && len(own.GetNodes()) == 0 && own.GetServiceName() == "":
		own = target
	}
	u.Nodes, u.ServiceName, u.DiscoveryType, u.DiscoveryArgs = own.GetNodes(), own.GetServiceName(), own.GetDiscoveryType(), own.GetDiscoveryArgs()
	u.Tls, u.UpstreamHost = cmp.Or(given.GetTls(), target.GetTls()), cmp.Or(given.GetUpstreamHost(), target.GetUpstreamHost())
	u.Scheme, u.PassHost = cmp.Or(given.GetScheme(), target.GetScheme()), cmp.Or(given.GetPassHost(), target.GetPassHost())
	if check := u.GetChecks().GetActive(); check != nil {
		g, t := given.GetChecks().GetActive(), target.GetChecks().GetActive()
		check.Host, check.Port = cmp.Or(g.GetHost(), t.GetHost()), cmp.Or(g.GetPort(), t.GetPort())
	}
}

func (l *localizer) plugins(plugins, given, target map[string]*structpb.Struct) {
	for name, config := range plugins {
		l.value("plugins."+name, structpb.NewStructValue(config), structpb.NewStructValue(given[name]), structpb.NewStructValue(target[name]))
	}
	slices.Sort(l.missing)
}

// value replaces inline nodes, such as those of traffic-split, and strings that name a node of the source, by the
// value at the same path.
func (l *localizer) value(path string, v, given, target *structpb.Value) *structpb.Value {
	_, address, isURL := strings.Cut(v.GetStringValue(), "://")
	if !isURL {
		address = v.GetStringValue()
	}
	address, _, _ = strings.Cut(address, "/")
	if strings.HasSuffix(path, ".upstream.nodes") || l.foreign[address] {
		if given == nil && target == nil {
			l.missing = append(l.missing, path)
		}
		return cmp.Or(given, target, v)
	}
	for name, field := range v.GetStructValue().GetFields() {
		v.GetStructValue().Fields[name] = l.value(path+"."+name, field, given.GetStructValue().GetFields()[name], target.GetStructValue().GetFields()[name])
	}
	for i, item := range v.GetListValue().GetValues() {
		v.GetListValue().Values[i] = l.value(fmt.Sprintf("%s[%d]", path, i), item, itemOf(given, i), itemOf(target, i))
	}
	return v
}

func itemOf(list *structpb.Value, i int) *structpb.Value {
	if items := list.GetListValue().GetValues(); i < len(items) {
		return items[i]
	}
	return nil
}
