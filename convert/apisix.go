package convert

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/closed"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// apisixGroup is the group of APISIX's own kinds.
const apisixGroup = "apisix.apache.org"

func (k *kubernetes) apisixRoute(m *manifest) {
	s := k.begin(m)
	k.useProxy(s, k.class(m.class()))
	for _, rule := range m.get("spec", "http").items() {
		k.current = rule
		k.apisixRule(s, m, rule)
	}
	rules := m.get("spec", "stream").items()
	streams := make([]*musterv1.StreamRoute, len(rules))
	for i, rule := range rules {
		k.current = rule
		k.uses(rule, m.value)
		streams[i] = k.apisixStream(m, rule)
	}
	m.get("spec").ignore("ingressClassName")
	k.refuse(s.GetPlugins(), resource.WhereService, unknownFields(m.get("spec")))
	for i, r := range streams {
		if r == nil {
			continue
		}
		if r.Id, r.Name = k.free(musterv1.Kind_KIND_STREAM_ROUTE, r.GetName(), s.GetName()); closed.Is(s.GetPlugins()) {
			r.Upstream.Nodes = nil
		}
		if r.Sni != "" {
			k.streams[r] = rules[i]
		}
		k.emit(&musterv1.Resource{Kind: &musterv1.Resource_StreamRoute{StreamRoute: r}}, rules[i])
	}
}

func (k *kubernetes) apisixRule(s *kubeService, m *manifest, rule *value) {
	match := rule.get("match")
	r := &kubeRoute{from: rule, Route: &musterv1.Route{
		Name: rule.get("name").text(), Uris: match.get("paths").texts(), Hosts: match.get("hosts").texts(),
		Methods: match.get("methods").texts(), RemoteAddrs: match.get("remoteAddrs").texts(), Plugins: plugins{},
	}}
	prioritize(r, 0, rule.get("priority").integer())
	if rule.get("websocket").is(false) {
		r.EnableWebsocket = proto.Bool(true)
	}
	if t := rule.get("timeout"); t != nil {
		seconds := func(name string) float64 { return cmp.Or(durationOf(t.get(name)), 60) } // not the upstream's
		r.Timeout = &musterv1.Timeout{Connect: seconds("connect"), Send: seconds("send"), Read: seconds("read")}
	}
	var vars []any
	for _, e := range match.get("exprs").items() {
		if condition := k.apisixCondition(e); condition != nil {
			vars = append(vars, condition)
		}
	}
	r.Vars = listOf(vars)
	k.apisixPlugins(r.GetPlugins(), resource.WhereRoute, m, rule)
	k.apisixAuthentication(r.GetPlugins(), rule.get("authentication"))
	if name := rule.get("plugin_config_name"); name != nil {
		if config := k.find("ApisixPluginConfig", cmp.Or(rule.get("plugin_config_namespace").text(), m.namespace), name.text()); config != nil {
			r.PluginConfigId, r.config = k.pluginConfigID(config), plugins{}
			k.pluginsOfConfig(r.config, config)
		} else {
			k.close(r.GetPlugins(), resource.WhereRoute, "plugin_config_name", "the ApisixPluginConfig "+name.text()+" is not in the files", name)
		}
	}
	rule.ignore("plugin_config_namespace")
	// A rule that lacks something stays: a wider one might take its requests, and have no guard.
	if !k.apisixBackends(s, r, m, rule) {
		r.Upstream, r.Plugins[closed.Plugin] = &musterv1.Upstream{}, closed.Config("it has no backend")
	}
	k.refuse(r.GetPlugins(), resource.WhereRoute, unknownFields(rule))
	s.routes = append(s.routes, r)
}

// apisixOperators are those of ApisixRoute as they stand in vars.
var apisixOperators = map[string][]any{
	"Equal": {"=="}, "NotEqual": {"~="}, "GreaterThan": {">"}, "GreaterThanEqual": {">="}, "LessThan": {"<"}, "LessThanEqual": {"<="},
	"In": {"in"}, "NotIn": {"!", "in"}, "RegexMatch": {"~~"}, "RegexNotMatch": {"!", "~~"},
	"RegexMatchCaseInsensitive": {"~*"}, "RegexNotMatchCaseInsensitive": {"!", "~*"},
}

func (k *kubernetes) apisixCondition(e *value) []any {
	name := e.get("subject", "name").text()
	switch scope := e.get("subject", "scope"); scope.text() {
	case "Header":
		name = variableOf(name)
	case "Query":
		name = "arg_" + name
	case "Cookie":
		name = "cookie_" + name
	case "Path":
		name = "uri"
	case "", "Variable":
	default:
		scope.expect("Header, Query, Cookie, Path or Variable")
		e.ignore("op", "value", "set")
		return nil
	}
	condition := append([]any{name}, apisixOperators[e.get("op").text()]...)
	if set := e.get("set"); set != nil {
		return append(condition, set.texts())
	}
	return append(condition, e.get("value").text())
}

// apisixPlugins adds the plugins that a rule or an object lists.
func (k *kubernetes) apisixPlugins(to plugins, where resource.Where, m *manifest, of *value) {
	for _, p := range of.get("plugins").items() {
		k.apisixPlugin(to, where, m, p)
	}
}

// skips reports whether a plugin of the object is disabled, and then passes over it.
func (m *manifest) skips(p *value) bool {
	field, usual := "enable", true
	if m.kind == proxyKind {
		field, usual = "enabled", false
	}
	// A GatewayProxy's plugin with enable is left unread, so that it closes the routes.
	if flag := p.get(field); flag.is(usual) || flag.invalid() || !usual && p.has("enable") {
		return false
	}
	p.plain()
	return true
}

func (k *kubernetes) apisixPlugin(to plugins, where resource.Where, m *manifest, p *value) {
	if m.skips(p) {
		return
	}
	name := p.get("name").text()
	if config, whole := k.apisixConfig(m, where, p); whole || !IsGuard(name) {
		if k.add(to, where, name, config, p); where == resource.WhereRoute {
			k.keepTarget(to, name, config, p)
		}
	} else {
		k.close(to, where, name, "its Secret is missing", p)
	}
}

// apisixConfig returns the fields of a plugin with those of its Secret, and false if that is missing.
func (k *kubernetes) apisixConfig(m *manifest, where resource.Where, p *value) (config map[string]any, whole bool) {
	config = p.get("config").object()
	return config, k.addSecret(config, p.get("name").text(), where, m, p.get("secretRef"))
}

// addSecret adds the entries of a Secret to the fields of a plugin, and reports false if it is missing. A key with
// dots is a nested field. An entry is text, unless the plugin wants another type there.
func (k *kubernetes) addSecret(config map[string]any, plugin string, where resource.Where, m *manifest, ref *value) bool {
	if ref == nil || ref.empty() {
		return true
	}
	name := cmp.Or(ref.get("name").text(), ref.text())
	secret := k.find("Secret", cmp.Or(ref.get("namespace").text(), m.namespace), name)
	if secret == nil {
		k.left(ref, "is skipped: the Secret "+name+" is not in the files", "pass the Secret to muster convert too")
		return false
	}
	entries := map[string]string{}
	for _, entry := range slices.Concat(secret.get("data").members(), secret.get("stringData").members()) {
		entries[entry.name] = secret.entry(entry.name)
	}
	for _, key := range slices.Sorted(maps.Keys(entries)) {
		setField(config, key, entries[key])
	}
	s, err := structpb.NewStruct(config)
	if err != nil { // add reports it
		return true
	}
	for _, p := range k.plugins.Check(plugin, where, s) {
		if text, found := entries[p.Path]; found && p.Code == resource.CodeType {
			setField(config, p.Path, typed(text))
		}
	}
	return true
}

// setField sets a field by its path.
func setField(object map[string]any, path string, v any) {
	name, rest, nested := strings.Cut(path, ".")
	if !nested {
		object[name] = v
		return
	}
	inner, isObject := object[name].(map[string]any)
	if !isObject {
		inner = map[string]any{}
	}
	object[name] = inner
	setField(inner, rest, v)
}

// typed reads a text as JSON, or else as a list with commas or spaces.
func typed(text string) (v any) {
	if json.Unmarshal([]byte(text), &v) == nil && v != nil {
		return v
	}
	return listsOf(strings.Fields(strings.ReplaceAll(text, ",", " ")))
}

// apisixAuth are the plugins behind the names in ApisixRoute and ApisixConsumer.
var apisixAuth = map[string]string{
	"keyAuth": "key-auth", "basicAuth": "basic-auth", "jwtAuth": "jwt-auth", "hmacAuth": "hmac-auth", "ldapAuth": "ldap-auth", "wolfRBAC": "wolf-rbac",
}

// apisixAuthentication adds the plugin that finds out who calls.
func (k *kubernetes) apisixAuthentication(to plugins, v *value) {
	kind := v.get("type").text()
	v.ignore(slices.Collect(maps.Keys(apisixAuth))...) // only that of the type applies
	if enable := v.get("enable"); !enable.is(false) && !enable.invalid() {
		return
	}
	k.add(to, resource.WhereRoute, cmp.Or(apisixAuth[kind], kind), apisixObject(v.get(kind)), v)
}

// pluginConfigID is the id that an ApisixPluginConfig gets.
func (k *kubernetes) pluginConfigID(m *manifest) string {
	if k.live != nil {
		return m.namespace + "_" + m.name // no other namespace can have it
	}
	return m.namespace + "-" + m.name
}

func (k *kubernetes) apisixPluginConfig(m *manifest) {
	config := &musterv1.PluginConfig{Id: k.pluginConfigID(m), Name: m.name, Plugins: plugins{}}
	k.pluginsOfConfig(config.GetPlugins(), m)
	k.emit(&musterv1.Resource{Kind: &musterv1.Resource_PluginConfig{PluginConfig: config}}, m.value)
}

// pluginsOfConfig adds the plugins of an ApisixPluginConfig or PluginConfig to those of a route.
func (k *kubernetes) pluginsOfConfig(to plugins, m *manifest) {
	m.get("spec").ignore("ingressClassName")
	k.apisixPlugins(to, resource.WhereRoute, m, m.get("spec"))
	m.refusals = append(m.refusals, unknownFields(m.get("spec"))...) // which finds each only once
	k.refuse(to, resource.WhereRoute, m.refusals)
}

// apisixGlobalRule makes a global rule of each plugin. What a rule cannot have, every
// service gets.
func (k *kubernetes) apisixGlobalRule(m *manifest) {
	k.global = append(k.global, m.value)
	m.get("spec").ignore("ingressClassName")
	for _, p := range m.get("spec", "plugins").items() {
		one, name := plugins{}, p.get("name").text()
		if m.skips(p) {
			continue
		}
		fields, whole := k.apisixConfig(m, resource.WhereGlobalRule, p)
		config, err := structpb.NewStruct(fields)
		refused, _ := k.plugins.Check(name, resource.WhereGlobalRule, config).Warnings()
		_, taken := k.places[resource.Key{Kind: musterv1.Kind_KIND_GLOBAL_RULE, ID: name}]
		if err != nil || len(refused) > 0 || IsGuard(name) && (taken || !whole) {
			k.spread(m, p)
			continue
		}
		k.apisixPlugin(one, resource.WhereGlobalRule, m, p)
		if one[name] != nil {
			k.emit(&musterv1.Resource{Kind: &musterv1.Resource_GlobalRule{GlobalRule: &musterv1.GlobalRule{Id: name, Plugins: one}}}, p)
		}
	}
	for _, r := range append(m.refusals, unknownFields(m.get("spec"))...) {
		one := plugins{}
		if k.close(one, resource.WhereService, r.name, r.reason, r.from); k.live != nil {
			k.guards = append(k.guards, Guard{File: m.file, Plugin: r.name})
		} else {
			k.everywhere = append(k.everywhere, sharedPlugins{one, r.from})
		}
	}
}

// spread keeps a plugin of a global rule for all services. In a cluster only those of one namespace
// are at hand, so guards are left to the caller.
func (k *kubernetes) spread(m *manifest, p *value) {
	one, name := plugins{}, p.get("name").text()
	if k.live != nil && IsGuard(name) {
		k.apisixPlugin(one, resource.WhereRoute, m, p)
		k.guards = append(k.guards, Guard{File: m.file, Plugin: name, Config: one[name]})
		return
	}
	k.apisixPlugin(one, resource.WhereService, m, p)
	if k.live != nil && len(one) > 0 {
		k.left(p, "applies only to the Ingresses and ApisixRoutes of this namespace: a global rule cannot have this "+name, "")
	}
	k.everywhere = append(k.everywhere, sharedPlugins{one, p})
}

func (k *kubernetes) apisixTLS(m *manifest) {
	spec := m.get("spec")
	spec.ignore("ingressClassName")
	name := func(v *value) string {
		return cmp.Or(v.get("namespace").text(), m.namespace) + "/" + v.get("name").text()
	}
	c := kubeCertificate{secret: name(spec.get("secret")), hosts: spec.get("hosts").texts(), from: m.value}
	if client := spec.get("client"); client != nil {
		c.ca = name(client.get("caSecret"))
		if depth := client.get("depth"); depth != nil {
			c.depth = proto.Int32(int32(depth.number(1)))
		}
		if exempt := client.get("skip_mtls_uri_regex"); exempt != nil {
			k.left(exempt, "is skipped: all paths require a client certificate", "")
			exempt.plain()
		}
	}
	for _, r := range append(m.refusals, unknownFields(spec)...) {
		k.left(r.from, "closes the routes of its hosts: "+r.reason, "")
		c.ca = "/" // no Secret has this name, so clients cannot be verified
	}
	k.serve(c)
}

// username is that of an ApisixConsumer or Consumer.
func (m *manifest) username() string {
	return notInUsernames.ReplaceAllString(m.namespace+"_"+m.name, "_")
}

// apisixConsumer makes a consumer of an ApisixConsumer or Consumer.
func (k *kubernetes) apisixConsumer(m *manifest) {
	spec := m.get("spec")
	spec.ignore("ingressClassName", "gatewayRef")
	consumer := &musterv1.Consumer{Username: m.username(), Plugins: plugins{}}
	if !k.keepsGuards(func() {
		k.apisixPlugins(consumer.GetPlugins(), resource.WhereConsumer, m, spec)
		for _, field := range spec.fields() {
			if field.name != "authParameter" && field.name != "credentials" {
				k.refuse(consumer.GetPlugins(), resource.WhereConsumer, unknownFields(field.value))
			}
		}
		k.refuse(consumer.GetPlugins(), resource.WhereConsumer, m.refusals)
	}) {
		spec.ignore("authParameter", "credentials")
		k.omit(musterv1.Kind_KIND_CONSUMER, consumer.GetUsername(), m.value)
		return
	}
	if len(consumer.GetPlugins()) == 0 {
		consumer.Plugins = nil
	}
	k.emit(&musterv1.Resource{Kind: &musterv1.Resource_Consumer{Consumer: consumer}}, m.value)
	add := func(plugin, name string, given, secret *value, from *value) {
		config := apisixObject(given)
		k.addSecret(config, plugin, resource.WhereCredential, m, secret)
		into := plugins{}
		if k.add(into, resource.WhereCredential, plugin, config, from); len(into) > 0 {
			k.emit(&musterv1.Resource{Kind: &musterv1.Resource_Credential{Credential: &musterv1.Credential{
				Id: resource.GeneratedID(consumer.GetUsername(), name), Consumer: consumer.GetUsername(), Name: name, Plugins: into,
			}}}, from)
		}
	}
	for _, auth := range spec.get("authParameter").members() {
		plugin := cmp.Or(apisixAuth[auth.name], auth.name)
		add(plugin, strings.TrimSuffix(plugin, "-auth"), auth.get("value"), auth.get("secretRef"), auth.value)
	}
	for _, c := range spec.get("credentials").items() {
		plugin := c.get("type").text()
		given := c.get("config")
		if given != nil && c.get("secretRef") != nil { // APISIX's controller reads only the Secret
			k.left(given, "is skipped: the credential has a secretRef", "remove one of them")
			given.plain()
			given = nil
		}
		add(plugin, cmp.Or(c.get("name").text(), strings.TrimSuffix(plugin, "-auth")), given, c.get("secretRef"), c)
	}
}
