package promote

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Kinds returns the kinds that are promoted.
func Kinds() []musterv1.Kind {
	return []musterv1.Kind{musterv1.Kind_KIND_SERVICE, musterv1.Kind_KIND_ROUTE, musterv1.Kind_KIND_PLUGIN_CONFIG, musterv1.Kind_KIND_GLOBAL_RULE, musterv1.Kind_KIND_CUSTOM_PLUGIN}
}

// Promotes reports whether a kind is one of [Kinds].
func Promotes(kind musterv1.Kind) bool { return slices.Contains(Kinds(), kind) }

// Objects are objects by key.
type Objects map[resource.Key]*musterv1.Resource

// Select returns the keys of the named objects, of the routes of named services, of the plugin configs of all those
// routes, and of the custom plugins that any of them needs, in key order. Without names it returns all that can be promoted.
func Select(source Objects, named []resource.Key) []resource.Key {
	var keys []resource.Key
	for key, r := range source {
		service := resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: r.GetRoute().GetServiceId()}
		if !Promotes(key.Kind) || (len(named) > 0 && !slices.Contains(named, key) && !slices.Contains(named, service)) {
			continue
		}
		keys = append(keys, key)
		if r.GetRoute().GetPluginConfigId() != "" {
			keys = append(keys, resource.Key{Kind: musterv1.Kind_KIND_PLUGIN_CONFIG, ID: r.GetRoute().GetPluginConfigId()})
		}
	}
	keys = withCode(source, keys)
	slices.SortFunc(keys, compareKeys)
	return slices.Compact(keys)
}

// Promote returns the selected objects as the target is to have them.
// Each field that belongs to an environment comes from the given object, or else from that in the target; the problems say
// where neither has it. Those that are warnings do not prevent the promotion.
func (r Request) Promote(keys []resource.Key) (puts []*musterv1.Resource, problems resource.Problems) {
	source, target, given := r.Source, r.Target, r.Given
	own := addresses(target)
	foreign := addresses(source).without(own)
	for _, key := range keys {
		l := &localizer{environment: r.Environment, foreign: foreign, own: own}
		put := l.object(proto.CloneOf(source[key]), given[key], target[key])
		if given[key] != nil {
			put, _, _ = resource.Unmask(put, given[key])
		}
		put, _, secrets := resource.Unmask(put, target[key]) // the server fills in the masks that remain
		for _, path := range slices.Compact(slices.Sorted(slices.Values(append(l.missing, secrets...)))) {
			problems = append(problems, missing(key, path))
		}
		for _, path := range slices.Sorted(slices.Values(l.omitted)) {
			problems = append(problems, resource.Problem{Object: key, Path: path, Code: resource.CodeRequired, Warning: true, Message: "is left out, because the target has none"})
		}
		puts, problems = append(puts, put), append(problems, addressesInCode(put, foreign)...)
	}
	return puts, slices.Concat(problems, r.borrowed(foreign))
}

func missing(key resource.Key, path string) resource.Problem {
	return resource.Problem{Object: key, Path: path, Code: resource.CodeRequired, Message: "is never copied, and the target has none"}
}

// borrowed warns of given objects with the source's own addresses, as in a copy of its file. The groups may share
// a node on purpose, so that is no error.
func (r Request) borrowed(foreign addressSet) (warnings resource.Problems) {
	for _, key := range slices.SortedFunc(maps.Keys(r.Given), compareKeys) {
		for _, address := range slices.Sorted(maps.Keys(addresses(Objects{key: r.Given[key]}))) {
			if foreign[address] {
				warnings = append(warnings, resource.Problem{Object: key, Warning: true, Message: r.GivenAs + " has " + address + ", which so far only the source uses"})
			}
		}
	}
	return warnings
}

func compareKeys(a, b resource.Key) int { return strings.Compare(a.String(), b.String()) }

// namesakes refuses objects that the target has under another id. The copy would stand beside that object, which
// would go on serving its requests.
func namesakes(keys []resource.Key, source, target Objects) (problems resource.Problems) {
	type identity struct {
		kind          musterv1.Kind
		service, name string
	}
	identify := func(key resource.Key, r *musterv1.Resource) identity {
		return identity{key.Kind, r.GetRoute().GetServiceId(), cmp.Or(r.GetService().GetName(), r.GetRoute().GetName())}
	}
	ids := map[identity]string{}
	for key, r := range target {
		if id := identify(key, r); id.name != "" && source[key] == nil {
			ids[id] = max(ids[id], key.ID)
		}
	}
	for _, key := range keys {
		if other := ids[identify(key, source[key])]; other != "" && target[key] == nil {
			problems = append(problems, resource.Problem{
				Object: key, Path: "id", Code: resource.CodeConflict,
				Message: fmt.Sprintf("is %s in the source and %s in the target; give it the same id in both groups", key.ID, other),
			})
		}
	}
	return problems
}

// localizer replaces what belongs to the source's environment in one object.
type localizer struct {
	environment Environment
	// foreign holds the hosts and the addresses of nodes that only the source has, and own those of the target.
	foreign, own addressSet
	// missing and omitted list the required and the optional fields for which the target has no value.
	missing, omitted []string
}

// object takes each value from given, or else from target. Both may be nil.
func (l *localizer) object(r, given, target *musterv1.Resource) *musterv1.Resource {
	switch k := r.GetKind().(type) {
	case *musterv1.Resource_Service:
		s, g, t := k.Service, given.GetService(), target.GetService()
		s.Hosts = l.hosts(s.GetHosts(), g.GetHosts(), t.GetHosts(), t != nil)
		s.ListenerIds = firstOf(g.GetListenerIds(), t.GetListenerIds(), s.GetListenerIds())
		s.Upstream, s.UpstreamId = l.backend(s, g, t)
		for i, u := range s.GetUpstreams() {
			l.upstream(fmt.Sprintf("upstreams[%d]", i), u, upstreamOf(g, u), upstreamOf(t, u))
		}
		for _, u := range t.GetUpstreams() { // routes that are not promoted may use them
			if upstreamOf(s, u) == nil && u.GetId()+u.GetName() != "" {
				s.Upstreams = append(s.Upstreams, u)
			}
		}
		l.plugins(s.GetPlugins(), g.GetPlugins(), t.GetPlugins())
	case *musterv1.Resource_Route:
		route, g, t := k.Route, given.GetRoute(), target.GetRoute()
		// A route without hosts has those of its service, and loses them when it leaves the service.
		chosen := t != nil && t.GetServiceId() == route.GetServiceId()
		route.Hosts = l.hosts(route.GetHosts(), g.GetHosts(), t.GetHosts(), chosen)
		route.ListenerIds = firstOf(g.GetListenerIds(), t.GetListenerIds(), route.GetListenerIds())
		route.Upstream, route.UpstreamId = l.backend(route, g, t)
		if vars := route.GetVars(); vars != nil {
			route.Vars = l.value("vars", structpb.NewListValue(vars), listValue(g.GetVars()), listValue(t.GetVars())).GetListValue()
		}
		l.plugins(route.GetPlugins(), g.GetPlugins(), t.GetPlugins())
	case *musterv1.Resource_PluginConfig:
		l.plugins(k.PluginConfig.GetPlugins(), given.GetPluginConfig().GetPlugins(), target.GetPluginConfig().GetPlugins())
	case *musterv1.Resource_GlobalRule:
		l.plugins(k.GlobalRule.GetPlugins(), given.GetGlobalRule().GetPlugins(), target.GetGlobalRule().GetPlugins())
	case *musterv1.Resource_CustomPlugin:
		for name := range k.CustomPlugin.GetEnv() { // references too
			k.CustomPlugin.Env[name] = "***"
		}
	}
	return r
}

// listValue returns nil for an absent list.
func listValue(list *structpb.ListValue) *structpb.Value {
	if list == nil {
		return nil
	}
	return structpb.NewListValue(list)
}

// firstOf returns the first list that is not empty.
func firstOf(lists ...[]string) []string {
	for _, list := range lists {
		if len(list) > 0 {
			return list
		}
	}
	return nil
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
func (l *localizer) hosts(source, given, target []string, chosen bool) []string {
	own := firstOf(given, target)
	switch {
	case len(source) == 0 || own != nil:
	case chosen:
		l.omitted = append(l.omitted, "hosts")
	default:
		l.missing = append(l.missing, "hosts")
	}
	return own
}

// backed is a service or a route.
type backed interface {
	GetUpstream() *musterv1.Upstream
	GetUpstreamId() string
}

// backend keeps the target's nodes, whether it has them inline or in a shared upstream, and wherever the source has its own.
func (l *localizer) backend(source, given, target backed) (inline *musterv1.Upstream, id string) {
	g, t := given.GetUpstream(), target.GetUpstream()
	switch {
	case given.GetUpstreamId() != "":
		return nil, given.GetUpstreamId()
	case g == nil && target.GetUpstreamId() != "":
		return nil, target.GetUpstreamId()
	}
	inline = cmp.Or(source.GetUpstream(), proto.CloneOf(cmp.Or(t, g)))
	if inline == nil {
		return nil, source.GetUpstreamId()
	}
	l.upstream("upstream", inline, g, t)
	return inline, ""
}

// upstream replaces the nodes, and everything that names or authenticates them.
func (l *localizer) upstream(path string, u, given, target *musterv1.Upstream) {
	own := given
	if len(own.GetNodes()) == 0 && own.GetServiceName() == "" {
		own = target
	}
	if own == nil {
		l.missing = append(l.missing, path+".nodes")
	}
	if target == nil {
		// A file that has only the nodes of a new upstream must not turn off its TLS.
		target = &musterv1.Upstream{Scheme: u.GetScheme(), PassHost: u.GetPassHost()}
		if u.GetTls() != nil && given.GetTls() == nil && given.GetScheme() != "http" {
			l.missing = append(l.missing, path+".tls")
		}
		if u.GetUpstreamHost() != "" && given.GetUpstreamHost() == "" && given.GetPassHost() == "" {
			l.missing = append(l.missing, path+".upstream_host")
		}
	}
	u.Nodes, u.ServiceName, u.DiscoveryType, u.DiscoveryArgs = own.GetNodes(), own.GetServiceName(), own.GetDiscoveryType(), own.GetDiscoveryArgs()
	u.Tls, u.UpstreamHost = cmp.Or(given.GetTls(), target.GetTls()), cmp.Or(given.GetUpstreamHost(), target.GetUpstreamHost())
	scheme := u.GetScheme()
	u.Scheme, u.PassHost = cmp.Or(given.GetScheme(), target.GetScheme()), cmp.Or(given.GetPassHost(), target.GetPassHost())
	if check := u.GetChecks().GetActive(); check != nil {
		g, t, port := given.GetChecks().GetActive(), target.GetChecks().GetActive(), check.GetPort()
		check.Host, check.Port = cmp.Or(g.GetHost(), t.GetHost()), cmp.Or(g.GetPort(), t.GetPort())
		// Whether a probe uses TLS must fit the scheme and the port.
		if (u.GetScheme() != scheme || check.GetPort() != port) && check.GetType() != "tcp" {
			check.Type = cmp.Or(g.GetType(), t.GetType())
			if check.GetType() == "tcp" {
				check.Type = ""
			}
		}
	}
	if !resource.UsesTLS(u) && !resource.ProbeOf(u).TLS { // the target's settings for TLS go with its scheme
		u.Tls = given.GetTls()
	}
}
