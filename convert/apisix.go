package convert

import (
	"cmp"
	"encoding/json"
	"maps"
	"regexp"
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
	for _, rule := range m.get("spec", "http").items() {
		k.apisixRule(s, m, rule)
	}
	m.get("spec").ignore("ingressClassName")
	if stream := m.get("spec", "stream"); stream != nil {
		k.left(stream, "was not converted", "")
		stream.plain()
	}
	k.refuse(s.GetPlugins(), resource.WhereService, unknownFields(m.get("spec")))
}

func (k *kubernetes) apisixRule(s *kubeService, m *manifest, rule *value) {
	match := rule.get("match")
	r := &kubeRoute{from: rule, Route: &musterv1.Route{
		Name: rule.get("name").text(), Uris: match.get("paths").texts(), Hosts: match.get("hosts").texts(),
		Methods: match.get("methods").texts(), RemoteAddrs: match.get("remoteAddrs").texts(), Plugins: plugins{},
	}}
	if priority := rule.get("priority"); priority != nil && priority.number(0) != 0 {
		r.Priority = proto.Int32(int32(priority.number(0)))
	}
	if rule.get("websocket").is(false) {
		r.EnableWebsocket = proto.Bool(true)
	}
	if t := rule.get("timeout"); t != nil {
		r.Timeout = &musterv1.Timeout{Connect: durationOf(t.get("connect")), Send: durationOf(t.get("send")), Read: durationOf(t.get("read"))}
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
	// A rule that lacks something stays: a wider one might take its requests, and have no guard.
	if r.Upstream = k.apisixBackends(r, m, rule); r.Upstream == nil {
		r.Upstream, r.Plugins["mocking"] = &musterv1.Upstream{}, closed.Config("it has no backend")
	}
	if name := rule.get("plugin_config_name"); name != nil {
		if config := k.find("ApisixPluginConfig", cmp.Or(rule.get("plugin_config_namespace").text(), m.namespace), name.text()); config != nil {
			r.PluginConfigId = k.pluginConfigID(config)
		} else {
			k.close(r.GetPlugins(), resource.WhereRoute, "plugin_config_name", "the ApisixPluginConfig "+name.text()+" is not in the files", name)
		}
	}
	rule.ignore("plugin_config_namespace")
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

// apisixBackends returns the nodes of a rule's Services and external ApisixUpstreams.
func (k *kubernetes) apisixBackends(r *kubeRoute, m *manifest, rule *value) *musterv1.Upstream {
	var nodes []*musterv1.Node
	var weights []*value
	var options *manifest
	backends := rule.get("backends").items()
	if one := rule.get("backend"); one != nil {
		backends = append(backends, one)
	}
	for _, b := range backends {
		b.ignore("resolveGranularity")
		namespace, name := cmp.Or(b.get("namespace").text(), m.namespace), b.get("serviceName").text()
		nodes, weights = append(nodes, k.node(namespace, name, b.get("servicePort"), b)), append(weights, b.get("weight"))
		options = cmp.Or(options, k.find("ApisixUpstream", namespace, name))
		k.refuse(r.GetPlugins(), resource.WhereRoute, k.serviceRefusals(namespace, name, b))
	}
	for _, u := range rule.get("upstreams").items() {
		external, weight := k.find("ApisixUpstream", m.namespace, u.get("name").text()), u.get("weight")
		if external == nil {
			k.left(rule, "responds with 503: its ApisixUpstream "+u.get("name").text()+" is not in the files", "pass all manifests to muster convert at once")
			return nil
		}
		options = cmp.Or(options, external)
		for _, n := range external.get("spec", "externalNodes").items() {
			node := &musterv1.Node{Host: n.get("name").text(), Port: int32(n.get("port").number(0))}
			if n.get("type").text() == "Service" {
				node = k.node(m.namespace, n.get("name").text(), n.get("port"), n)
			}
			nodes, weights = append(nodes, node), append(weights, cmp.Or(n.get("weight"), weight))
		}
	}
	if len(nodes) == 0 {
		k.left(rule, "responds with 503: it has no backend", "")
		return nil
	}
	up := weighted(nodes, weights, 100)
	if options != nil {
		read := k.apisixUpstream(options)
		read.Nodes = up.Nodes
		return read
	}
	return up
}

// apisixNames are the fields of ApisixUpstream that API7 calls otherwise than by their
// words with underscores between them.
var apisixNames = map[string]string{
	"healthCheck": "checks", "httpCodes": "http_statuses", "requestHeaders": "req_headers", "strictTLS": "https_verify_certificate",
}

var capital = regexp.MustCompile(`[A-Z]`)

// apisixShape returns a value of ApisixUpstream in API7's shape.
func apisixShape(v *value, name string) any {
	if _, isObject := v.data.([]member); isObject {
		object := map[string]any{}
		for _, m := range v.members() {
			to := cmp.Or(apisixNames[m.name], capital.ReplaceAllStringFunc(m.name, func(c string) string { return "_" + strings.ToLower(c) }))
			object[to] = apisixShape(m.value, m.name)
		}
		return object
	}
	if slices.Contains([]string{"interval", "timeout", "connect", "send", "read"}, name) {
		return durationOf(v)
	}
	return v.plain()
}

// apisixObject is apisixShape of an object, empty when there is none.
func apisixObject(v *value) map[string]any {
	if len(v.members()) == 0 {
		return map[string]any{}
	}
	return apisixShape(v, "").(map[string]any)
}

// apisixUpstream returns how the nodes of an ApisixUpstream are to be reached.
func (k *kubernetes) apisixUpstream(m *manifest) *musterv1.Upstream {
	spec := m.get("spec")
	spec.ignore("ingressClassName", "externalNodes")
	object := map[string]any{}
	for _, f := range spec.members() {
		switch f.name {
		case "ingressClassName", "externalNodes":
		case "loadbalancer":
			maps.Copy(object, apisixObject(f.value))
		case "tlsSecret":
			namespace, name := cmp.Or(f.get("namespace").text(), m.namespace), f.get("name").text()
			cert, key := k.secret(namespace, name, "tls.crt", "cert"), k.secret(namespace, name, "tls.key", "key")
			if cert == "" || key == "" {
				k.left(f.value, "is skipped: the Secret "+name+" is not in the files", "pass the Secret to muster convert too")
				continue
			}
			object["tls"] = map[string]any{"client_cert": cert, "client_key": key}
		case "discovery", "portLevelSettings", "subsets":
			k.left(f.value, "is skipped: it is not converted", "")
			f.plain()
		default:
			object[cmp.Or(apisixNames[f.name], capital.ReplaceAllStringFunc(f.name, func(c string) string { return "_" + strings.ToLower(c) }))] = apisixShape(f.value, f.name)
		}
	}
	object["nodes"] = []any{}
	text, _ := json.Marshal(object) // of maps, lists and scalars
	r, _, problems := resource.DecodeObject(musterv1.Kind_KIND_UPSTREAM, text)
	for _, p := range problems {
		k.left(spec, p.Path+" is skipped: "+p.Message, p.Hint)
	}
	return r.GetUpstream()
}

// apisixPlugins adds the plugins that a rule or an object lists.
func (k *kubernetes) apisixPlugins(to plugins, where resource.Where, m *manifest, of *value) {
	for _, p := range of.get("plugins").items() {
		k.apisixPlugin(to, where, m, p)
	}
}

func (k *kubernetes) apisixPlugin(to plugins, where resource.Where, m *manifest, p *value) {
	if !p.get("enable").is(true) {
		p.plain()
		return
	}
	name := p.get("name").text()
	if config, whole := k.apisixConfig(m, p); whole || !IsGuard(name) {
		if k.add(to, where, name, config, p); where == resource.WhereRoute {
			k.keepTarget(to, name, config, p)
		}
	} else {
		k.close(to, where, name, "its Secret is missing", p)
	}
}

// apisixConfig returns the fields of a plugin with those of its Secret, and false if that is missing.
func (k *kubernetes) apisixConfig(m *manifest, p *value) (config map[string]any, whole bool) {
	config, secret := p.get("config").object(), k.secretRef(m, p.get("secretRef"))
	maps.Copy(config, secret)
	return config, secret != nil || p.get("secretRef") == nil || p.get("secretRef").empty()
}

// secretRef returns the entries of a Secret, which are fields of a plugin.
func (k *kubernetes) secretRef(m *manifest, ref *value) map[string]any {
	if ref == nil {
		return nil
	}
	name := cmp.Or(ref.get("name").text(), ref.text())
	found := k.find("Secret", m.namespace, name)
	if found == nil {
		k.left(ref, "is skipped: the Secret "+name+" is not in the files", "pass the Secret to muster convert too")
		return nil
	}
	config := map[string]any{}
	for _, entry := range slices.Concat(found.get("data").members(), found.get("stringData").members()) {
		config[entry.name] = k.secret(m.namespace, name, entry.name)
	}
	return config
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
	m.get("spec").ignore("ingressClassName")
	for _, p := range m.get("spec", "plugins").items() {
		one, name := plugins{}, p.get("name").text()
		if !p.get("enable").is(true) {
			p.plain()
			continue
		}
		fields, whole := k.apisixConfig(m, p)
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

// apisixConsumer makes a consumer of an ApisixConsumer or Consumer.
func (k *kubernetes) apisixConsumer(m *manifest) {
	spec := m.get("spec")
	spec.ignore("ingressClassName", "gatewayRef")
	consumer := &musterv1.Consumer{Username: notInUsernames.ReplaceAllString(m.namespace+"_"+m.name, "_"), Plugins: plugins{}}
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
		maps.Copy(config, k.secretRef(m, secret))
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
		add(plugin, cmp.Or(c.get("name").text(), strings.TrimSuffix(plugin, "-auth")), c.get("config"), c.get("secretRef"), c)
	}
}
