package convert

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/closed"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// requestTransformer is written where paths are rewritten, since both are one plugin here.
const requestTransformer = "request-transformer"

type kongPlugin struct {
	kongObject
	config *value
	// forConsumers is set on consumers and consumer groups.
	forConsumers bool
	// combined is set if it names a route and its service, which takes precedence over the route alone.
	combined bool
	// counter names the counter that the copies of a limit share.
	counter string
	// translated is set by translation.
	translated *translated
}

// replacesPath reports whether the plugin decides which path the upstream gets. Without it a request
// could reach parts of the upstream that Kong does not expose.
func (p *kongPlugin) replacesPath() bool {
	return (p.name == requestTransformer || p.name == requestTransformer+"-advanced") && p.config.get("replace", "uri").text() != ""
}

// shieldsUpstream reports whether the plugin keeps callers from choosing the upstream's path, or a header
// that the upstream may trust.
func (p *kongPlugin) shieldsUpstream() bool {
	changes := func(action string) bool { return len(p.config.get(action, "headers").items()) > 0 }
	return p.replacesPath() || strings.TrimSuffix(p.name, "-advanced") == requestTransformer && (changes("remove") || changes("rename") || changes("replace"))
}

// withholds reports whether the plugin shields the upstream, or removes or replaces any part of a request or response. Without it
// somebody would get what Kong withheld.
func (p *kongPlugin) withholds() bool {
	has := func(action string) bool { return p.config.peek(action) != nil && !p.config.peek(action).empty() }
	switch strings.TrimSuffix(p.name, "-advanced") {
	case "jq":
		return true
	case requestTransformer, "response-transformer":
		return p.shieldsUpstream() || slices.ContainsFunc([]string{"remove", "replace", "allow", "transform"}, has)
	}
	return false
}

// kongPlugins are those of one object, by name.
type kongPlugins map[string]*kongPlugin

func (ps kongPlugins) sorted() []*kongPlugin {
	var all []*kongPlugin
	for _, name := range slices.Sorted(maps.Keys(ps)) {
		all = append(all, ps[name])
	}
	return all
}

// with returns the plugins that apply together with more specific ones: Kong runs one of each name.
func (ps kongPlugins) with(specific kongPlugins) kongPlugins {
	all := kongPlugins{}
	maps.Copy(all, ps)
	maps.Copy(all, specific)
	return all
}

// kongAuthentication are the plugins that find consumers and are converted, in the order in which Kong runs them.
var kongAuthentication = []string{"jwt", "key-auth", "basic-auth"}

func (ps kongPlugins) authentication() []*kongPlugin {
	var all []*kongPlugin
	for _, name := range kongAuthentication {
		if ps[name] != nil {
			all = append(all, ps[name])
		}
	}
	return all
}

// everywhere returns all plugins of a name.
func (k *kong) everywhere(name string) []*kongPlugin {
	if k.global[name] != nil {
		return append(slices.Clip(k.scoped[name]), k.global[name])
	}
	return k.scoped[name]
}

// kongScope is what a plugin applies to.
type kongScope struct {
	service         *kongService
	route           *kongRoute
	consumer, group *kongConsumer
}

// readPlugins gives every plugin to the object that it is for.
func (k *kong) readPlugins() {
	nested := func(of *value, scope kongScope) {
		for _, v := range of.get("plugins").items() {
			k.attach(k.readPlugin(v, v.get("name").text()), scope)
		}
	}
	for _, s := range k.services {
		if !s.implied {
			nested(s.value, kongScope{service: s})
		}
		for _, r := range s.routes {
			nested(r.value, kongScope{route: r})
		}
	}
	for _, c := range k.consumers {
		nested(c.value, kongScope{consumer: c})
	}
	for _, g := range k.groups {
		nested(g.value, kongScope{group: g})
	}
	for _, d := range k.documents {
		nested(d, kongScope{})
	}
	for _, v := range k.all("filter_chains") {
		k.attach(k.readPlugin(v, "filter_chains"), kongScope{})
	}
	k.authenticates = k.withOpenAPI || slices.ContainsFunc(kongAuthentication, func(name string) bool { return len(k.everywhere(name)) > 0 })
	jwts := k.everywhere("jwt")
	k.base64Secrets = len(jwts) > 0 && !slices.ContainsFunc(jwts, func(p *kongPlugin) bool { return !p.config.get("secret_is_base64").is(false) })
}

// readPlugin returns nil for a plugin that does not apply to HTTP requests.
func (k *kong) readPlugin(v *value, name string) *kongPlugin {
	if !v.get("enabled").is(true) {
		v.plain()
		return nil
	}
	protocols := v.get("protocols").texts()
	if onlyKongStreams(protocols) {
		k.left(v, "is skipped: plugins for TCP, TLS and UDP are not converted", "")
		v.plain()
		return nil
	}
	if ordering := v.get("ordering"); ordering != nil && !ordering.empty() {
		k.left(ordering, "is skipped: the order of plugins is fixed", "")
		ordering.plain()
	}
	v.ignore("id", "created_at", "updated_at", "ws_id", "tags", "instance_name", "run_on", "_comment", "_ignore")
	p := &kongPlugin{kongObject: kongObject{value: v, name: name}, config: v.get("config")}
	if shared := v.get("_config"); shared != nil {
		if found := k.pluginConfigs[shared.text()]; found == nil {
			p.refuse(shared, "its shared configuration is not in the files")
		} else {
			found.parent.read, found.read = true, true
			p.config = k.merged(p.config, found)
		}
	}
	if p.config.fields() == nil {
		p.config.expect("an object")
	}
	if len(protocols) > 0 && !(slices.Contains(protocols, "http") && slices.Contains(protocols, "https")) {
		k.left(v.get("protocols"), "is skipped: the plugin applies to both HTTP and HTTPS", "")
	}
	return p
}

// merged returns an object with the fields of own, and the other fields of shared.
func (k *kong) merged(own, shared *value) *value {
	if own.fields() == nil {
		return cmp.Or(own, shared)
	}
	both := *own
	members := slices.DeleteFunc(slices.Clone(own.fields()), func(m member) bool { return m.data == nil })
	for _, m := range shared.fields() {
		if !own.has(m.name) {
			members = append(members, m)
			continue
		}
		if replacing := own.peek(m.name); slices.ContainsFunc(m.fields(), func(inner member) bool { return !inner.empty() && !replacing.has(inner.name) }) {
			k.left(replacing, "replaces the whole "+m.name+" of the shared configuration", "repeat its other fields here")
		}
		m.plain()
	}
	both.data, both.index = members, nil
	return &both
}

// attach adds a plugin to the object that it is nested in or refers to.
func (k *kong) attach(p *kongPlugin, scope kongScope) {
	if p == nil {
		return
	}
	service, route, consumer, group := p.get("service"), p.get("route"), p.get("consumer"), p.get("consumer_group")
	scope = kongScope{
		cmp.Or(k.servicesByName.find(service), scope.service), cmp.Or(k.routesByName.find(route), scope.route),
		cmp.Or(k.consumersByName.find(consumer), scope.consumer), cmp.Or(k.groupsByName.find(group), scope.group),
	}
	caller, into := cmp.Or(scope.consumer, scope.group), k.global
	switch {
	case service != nil && scope.service == nil && scope.route == nil, route != nil && scope.route == nil, consumer != nil && scope.consumer == nil, group != nil && scope.group == nil:
		const why = "the files do not have exactly one object that it applies to"
		if k.left(p.value, "is skipped: "+why, "pass all files to muster convert at once"); k.roleOf(p.name) == guards || p.withholds() {
			k.whole.refuse(p.value, why)
		}
		p.plain()
		return
	case caller != nil && (scope.service != nil || scope.route != nil):
		const why = "a plugin of a consumer or consumer group cannot be limited to a service or route"
		if k.uses(caller.value, p.value); k.roleOf(p.name) == guards || p.withholds() {
			caller.refuse(p.value, why)
		}
		if scope.route != nil {
			k.uses(scope.route.value, p.value)
		} else {
			k.uses(scope.service.value, p.value)
		}
		k.left(p.value, "is skipped: "+why, "")
		p.plain()
		return
	case caller != nil:
		into, p.forConsumers = caller.plugins, true
	case scope.route != nil && scope.service != nil && scope.route.service != scope.service:
		k.left(p.value, "is skipped: its route does not belong to its service", "")
		p.plain()
		return
	case scope.route != nil:
		into, p.combined = scope.route.plugins, scope.service != nil
	case scope.service != nil:
		into = scope.service.plugins
	}
	if other := into[p.name]; other != nil {
		if other.combined {
			p, other = other, p
		}
		if p.combined == other.combined {
			p.refuse(p.value, "its object has the plugin twice")
		}
		k.left(other.value, "is skipped: another "+p.name+" takes its place", "")
		other.plain()
	}
	if into[p.name] = p; scope != (kongScope{}) {
		k.scoped[p.name] = append(k.scoped[p.name], p)
	}
}

// writeGlobal writes the plugins for all requests as global rules where these mean the same. Every service
// that lacks one of the others gets it.
func (k *kong) writeGlobal() {
	type rule struct {
		name    string
		plugins plugins
		from    *value
	}
	var rules []rule
	var lost *value
	for _, p := range k.global.sorted() {
		t := k.translation(p)
		switch {
		case p.name == requestTransformer && (len(k.services) > 0 || k.withOpenAPI):
		case k.withOpenAPI, len(k.services) > 0 && !k.fitsRule(p):
			if !p.countsByService() {
				p.counter = "kong-" + p.name
			}
			for _, service := range k.services {
				if service.plugins[p.name] == nil {
					service.plugins[p.name] = p
				}
			}
		case p.name == requestTransformer:
			k.left(p.value, "is skipped: it is converted with the routes, and the files have none", "pass all files to muster convert at once")
			if p.withholds() {
				lost = p.value
			}
		default:
			one := plugins{}
			if !k.keepsGuards(func() { k.place(one, resource.WhereGlobalRule, p.value, p) }) {
				lost = p.value
			} else if len(one) > 0 {
				rules = append(rules, rule{t.name, one, p.value})
			}
		}
	}
	if lost != nil { // the files have no routes to close, but other files may
		const name = "ip-restriction" // which only one rule can have
		rules = append(slices.DeleteFunc(rules, func(r rule) bool { return r.name == name }), rule{name, plugins{name: closed.NoAddress()}, lost})
		k.left(lost, "all routes respond with 403, by a global ip-restriction that admits nobody", "pass all files to muster convert at once")
	}
	for _, r := range rules {
		k.emit(&musterv1.Resource{Kind: &musterv1.Resource_GlobalRule{GlobalRule: &musterv1.GlobalRule{Id: r.name, Plugins: r.plugins}}}, r.from)
	}
}

// fitsRule reports whether a global rule acts like a global plugin. A rule runs before the plugins of
// routes, and in addition to them; in Kong a more specific plugin replaces the global one, and only
// the plugins' priorities decide their order.
func (k *kong) fitsRule(p *kongPlugin) bool {
	t := k.translation(p)
	interferes := func(name string) bool { return len(k.scoped[name]) > 0 }
	switch {
	case t.name == "", t.lacks != "", p.fault != nil, interferes(p.name):
		return false
	case t.name == "limit-count" && (k.authenticates || p.countsByService()):
		return false
	case slices.Contains(kongAuthentication, p.name) && (len(k.global.authentication()) > 1 || slices.ContainsFunc(kongAuthentication, interferes) || interferes("cors")):
		return false
	}
	s, err := structpb.NewStruct(listsOf(t.config).(map[string]any))
	if err != nil {
		return false
	}
	refused, _ := k.plugins.Check(t.name, resource.WhereGlobalRule, s).Warnings()
	return len(refused) == 0
}

// handDownAuthentication returns the plugins that stay on the service. If a route adds another way to
// authenticate, all routes get the service's, since several become one plugin here.
func (s *kongService) handDownAuthentication() kongPlugins {
	adds := func(r *kongRoute) bool {
		return slices.ContainsFunc(r.plugins.authentication(), func(p *kongPlugin) bool { return s.plugins[p.name] == nil })
	}
	own := s.plugins.with(nil)
	if !slices.ContainsFunc(s.routes, adds) {
		return own
	}
	for _, p := range s.plugins.authentication() {
		delete(own, p.name)
		for _, r := range s.routes {
			r.plugins[p.name] = cmp.Or(r.plugins[p.name], p)
		}
	}
	return own
}

// placeOwn translates the plugins of a service or route. all include those that it inherits.
func (k *kong) placeOwn(to plugins, where resource.Where, owner *value, own, all kongPlugins) {
	several := len(all.authentication()) > 1
	for _, p := range own.sorted() {
		if p.name != requestTransformer && !(several && slices.Contains(kongAuthentication, p.name)) {
			k.place(to, where, owner, p)
		}
	}
	if several && len(own.authentication()) > 0 {
		k.placeAlternatives(to, where, owner, all.authentication())
	}
	if basic := all["rate-limiting"]; basic != nil && all["rate-limiting-advanced"] != nil {
		k.left(basic.value, "and rate-limiting-advanced both become limit-count: only one of them applies to a route", "write all windows into one plugin")
	}
}

// placeAlternatives translates several authentication plugins. With one anonymous consumer in all of them,
// Kong accepts any; otherwise it demands all, which muster cannot.
func (k *kong) placeAlternatives(to plugins, where resource.Where, owner *value, all []*kongPlugin) {
	var list []any
	anonymous := k.translation(all[0]).config["anonymous_consumer"]
	for i, p := range all {
		k.usePlugin(owner, p)
		t := k.translation(p)
		if anonymous == nil || t.config["anonymous_consumer"] != anonymous {
			k.close(to, where, p.name, "several authentication plugins are converted only if all have the same anonymous consumer", p.value)
			return
		}
		if p.fault != nil {
			k.place(to, where, owner, p)
			return
		}
		config := maps.Clone(t.config)
		if i < len(all)-1 {
			delete(config, "anonymous_consumer")
		}
		list = append(list, map[string]any{t.name: config})
	}
	k.add(to, where, "multi-auth", map[string]any{"auth_plugins": list}, all[0].value)
}

// usePlugin makes the notes on a plugin count for an object.
func (k *kong) usePlugin(owner *value, p *kongPlugin) {
	k.uses(owner, p.value)
	k.uses(owner, k.pluginConfigs[p.peek("_config").text()])
	k.translation(p)
}

// place translates a plugin onto an object, which is closed if it loses a guard or a limit.
func (k *kong) place(to plugins, where resource.Where, owner *value, p *kongPlugin) {
	k.usePlugin(owner, p)
	t, role := k.translation(p), k.roleOf(p.name)
	switch {
	case p.replacesPath():
		k.close(to, where, p.name, "the path that the upstream gets cannot be converted", p.value)
	case p.shieldsUpstream():
		k.close(to, where, p.name, "the upstream may trust the headers that it changes, and only request-transformer is converted", p.value)
	case p.fault != nil && !role.keepsOut() && !p.withholds():
		k.left(p.fault, "the plugin "+p.name+" is skipped: "+p.reason, "")
		if role == permits { // and so does not replace a more permissive one
			k.add(to, where, t.name, map[string]any{"allow_origins": noOrigin}, p.value)
		}
	case p.fault != nil:
		k.close(to, where, cmp.Or(p.name, "without a name"), p.reason, p.fault)
	case t.name != "":
		k.add(to, where, t.name, t.config, p.value)
		if to[t.name] == nil && role.keepsOut() && !IsGuard(t.name) && !closed.Is(to) {
			k.close(to, where, p.name, "its configuration is not supported", p.value)
		}
		if t.name == "limit-count" && to[t.name] != nil && p.counter != "" {
			shareCounter(to[t.name], p.counter)
		}
	}
	if t.lacks != "" {
		k.close(to, where, p.name, t.lacks, p.value)
	}
}

// shareCounter makes the copies of a limit count together.
func shareCounter(limit *structpb.Struct, name string) {
	if limit.GetFields()["group"] == nil {
		limit.Fields["group"] = structpb.NewStringValue(name)
	}
}
