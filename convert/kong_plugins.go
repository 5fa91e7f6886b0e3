package convert

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// requestTransformer is written where paths are rewritten, since both are one plugin here.
const requestTransformer = "request-transformer"

type kongPlugin struct {
	*value
	name   string
	config *value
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

// placePlugins gives every plugin to the object that it is for.
func (k *kong) placePlugins() {
	for _, s := range k.services {
		if len(s.routes) == 0 || s.value != s.routes[0].value {
			k.addPlugins(s.plugins, s.get("plugins").items())
		}
		for _, r := range s.routes {
			k.addPlugins(r.plugins, r.get("plugins").items())
		}
	}
	for _, c := range append(k.consumers, k.groups...) {
		k.addPlugins(c.plugins, c.get("plugins").items())
	}
	for _, v := range k.all("plugins") {
		service, route, consumer := v.get("service"), v.get("route"), v.get("consumer")
		into := k.global
		switch {
		case (v.get("consumer_group") != nil || consumer != nil) && (service != nil || route != nil):
			k.left(v, "is skipped: a muster plugin applies to a service, a route, a consumer or all requests", "")
			v.plain()
			continue
		case route != nil:
			into = nil
			for _, s := range k.services {
				for _, r := range s.routes {
					if r.names(route) {
						into = r.plugins
					}
				}
			}
		case service != nil:
			into = nil
			for _, s := range k.services {
				if s.names(service) {
					into = s.plugins
				}
			}
		case v.get("consumer_group") != nil:
			into = nil
			for _, g := range k.groups {
				if g.names(v.get("consumer_group")) {
					into = g.plugins
				}
			}
		case consumer != nil:
			into = nil
			for _, c := range k.consumers {
				if c.names(consumer) {
					into = c.plugins
				}
			}
		}
		if into == nil {
			k.left(v, "is skipped: the object that it applies to is not in the files", "pass all files to muster convert at once")
			v.plain()
			continue
		}
		k.addPlugins(into, []*value{v})
	}
}

func (k *kong) addPlugins(into kongPlugins, all []*value) {
	for _, v := range all {
		v.ignore("id", "created_at", "updated_at", "tags", "protocols", "instance_name", "run_on")
		p := &kongPlugin{value: v, name: v.get("name").text(), config: v.get("config")}
		if shared := v.get("_config").text(); shared != "" && p.config == nil {
			for _, d := range k.documents {
				if found := d.get("_plugin_configs", shared); found != nil {
					p.config = found
				}
			}
		}
		if !v.get("enabled").is(true) {
			v.plain()
			continue
		}
		into[p.name] = p
	}
}

// auth says whether the callers of a route are known, and whether a plugin is that of one.
type auth struct{ known, consumer bool }

var kongAuth = []string{"key-auth", "basic-auth", "jwt", "hmac-auth", "oauth2", "openid-connect", "ldap-auth", "mtls-auth"}

// auth looks for the plugins that find out who calls a service's routes, or one of them.
func (s *kongService) auth(r *kongRoute, global kongPlugins) auth {
	for _, name := range kongAuth {
		if s.plugins[name] != nil || global[name] != nil || r != nil && r.plugins[name] != nil {
			return auth{known: true}
		}
	}
	return auth{}
}

// writeGlobal writes the plugins for all requests as global rules. In Kong the plugin of a
// service or route replaces them, and here it does not: where there is one, or where a rule
// cannot have the plugin, every other service gets it.
func (k *kong) writeGlobal() {
	for _, p := range k.global.sorted() {
		if p.name == requestTransformer {
			continue
		}
		replaced := slices.ContainsFunc(k.services, func(s *kongService) bool {
			return s.plugins[p.name] != nil || slices.ContainsFunc(s.routes, func(r *kongRoute) bool { return r.plugins[p.name] != nil })
		})
		on := auth{known: slices.ContainsFunc(kongAuth, func(name string) bool { return k.global[name] != nil })}
		name, config := k.translate(p, on)
		if name == "" {
			name = p.name
		}
		s, err := structpb.NewStruct(listsOf(config).(map[string]any))
		if err != nil {
			continue
		}
		refused, _ := k.plugins.Check(name, resource.WhereGlobalRule, s).Warnings()
		if replaced || len(refused) > 0 && len(k.services) > 0 {
			for _, service := range k.services {
				if service.plugins[p.name] == nil {
					service.plugins[p.name] = p
				}
			}
			continue
		}
		rule := plugins{}
		k.add(rule, resource.WhereGlobalRule, name, config, p.value)
		if len(rule) > 0 {
			k.emit(&musterv1.Resource{Kind: &musterv1.Resource_GlobalRule{GlobalRule: &musterv1.GlobalRule{Id: name, Plugins: rule}}}, p.value)
		}
	}
}

// place translates a plugin onto an object.
func (k *kong) place(to plugins, where resource.Where, p *kongPlugin, on auth) {
	name, config := k.translate(p, on)
	switch {
	case name != "":
		k.add(to, where, name, config, p.value)
	case config != nil: // nothing is left to do
	case slices.Contains(kongGuards, p.name):
		k.close(to, where, p.name, "muster has no equivalent plugin", p.value)
	default:
		k.left(p.value, "the plugin "+p.name+" is skipped: muster has no equivalent plugin", "")
	}
}

// kongGuards are the plugins without a counterpart that keep callers out.
var kongGuards = strings.Fields(`acl header-cert-auth hmac-auth jwt-signer key-auth-enc ldap-auth ldap-auth-advanced mtls-auth
	oauth2 oauth2-introspection opa openid-connect vault-auth`)

// translate returns APISIX's plugin of the same effect: no name if there is none, and then a
// configuration if the plugin would do nothing.
func (k *kong) translate(p *kongPlugin, on auth) (string, map[string]any) {
	c := p.config
	defer c.plain() // a plugin's defaults are written out in dumps, and what matters is reported
	switch p.name {
	case "acl":
		return k.acl(c)
	case "basic-auth":
		return "basic-auth", k.authConfig(c, map[string]any{})
	case "bot-detection":
		return "ua-restriction", given(map[string]any{"allowlist": c.get("allow").texts(), "denylist": c.get("deny").texts()})
	case "correlation-id":
		return "request-id", map[string]any{"header_name": cmp.Or(c.get("header_name").text(), "Kong-Request-ID"), "include_in_response": c.get("echo_downstream").is(false)}
	case "cors":
		return "cors", kongCORS(c)
	case "file-log":
		return "file-logger", given(map[string]any{"path": c.get("path").text()})
	case "http-log", "kafka-log", "syslog", "tcp-log", "udp-log":
		return k.logger(p)
	case "ip-restriction":
		return "ip-restriction", given(map[string]any{
			"whitelist": append(c.get("allow").texts(), c.get("whitelist").texts()...),
			"blacklist": append(c.get("deny").texts(), c.get("blacklist").texts()...),
			"message":   c.get("message").text(),
		})
	case "jwt":
		config := map[string]any{"key_claim_name": cmp.Or(c.get("key_claim_name").text(), "iss")}
		if names := c.get("uri_param_names").texts(); len(names) > 0 {
			config["query"] = names[0]
		}
		if names := c.get("cookie_names").texts(); len(names) > 0 {
			config["cookie"] = names[0]
		}
		return "jwt-auth", k.authConfig(c, config)
	case "key-auth":
		config := map[string]any{}
		if names := c.get("key_names").texts(); len(names) > 0 && !slices.Equal(names, []string{"apikey"}) {
			config["header"], config["query"] = names[0], names[0]
			if len(names) > 1 {
				k.left(c.get("key_names"), "is only "+names[0]+" here", "")
			}
		}
		return "key-auth", k.authConfig(c, config)
	case "opentelemetry":
		share := map[string]any{"fraction": c.get("sampling_rate").number(0.01)}
		return p.name, map[string]any{"sampler": map[string]any{"name": "trace_id_ratio", "options": share}}
	case "zipkin":
		return p.name, given(map[string]any{
			"endpoint": c.get("http_endpoint").text(), "sample_ratio": max(c.get("sample_ratio").number(0.001), 0.00001),
			"service_name": cmp.Or(c.get("local_service_name").text(), "kong"),
		})
	case "prometheus", "grpc-web":
		return p.name, map[string]any{}
	case "rate-limiting", "rate-limiting-advanced":
		return k.rateLimiting(p, on)
	case "request-size-limiting":
		unit := map[string]float64{"kilobytes": 1 << 10, "bytes": 1}[c.get("size_unit").text()]
		return "client-control", map[string]any{"max_body_size": c.get("allowed_payload_size").number(128) * cmp.Or(unit, 1<<20)}
	case "request-termination":
		body, kind := c.get("body").text(), c.get("content_type").text()
		if body == "" {
			text, _ := structpb.NewStringValue(cmp.Or(c.get("message").text(), "Service unavailable")).MarshalJSON()
			body, kind = `{"message":`+string(text)+"}", ""
		}
		config := map[string]any{"response_status": c.get("status_code").number(503), "response_example": body, "with_mock_header": false}
		if kind != "" {
			config["content_type"] = kind
		}
		return "mocking", config
	case "response-transformer":
		return "response-rewrite", map[string]any{"headers": k.headers(c, true)}
	}
	return "", nil
}

// given drops the fields that are empty.
func given(config map[string]any) map[string]any {
	maps.DeleteFunc(config, func(_ string, v any) bool {
		texts, isList := v.([]string)
		return v == "" || v == 0.0 || isList && len(texts) == 0
	})
	return config
}

func (k *kong) authConfig(c *value, config map[string]any) map[string]any {
	if c.get("hide_credentials").is(false) {
		config["hide_credentials"] = true
	}
	if anonymous := c.get("anonymous").text(); anonymous != "" {
		config["anonymous_consumer"] = notInUsernames.ReplaceAllString(anonymous, "_")
		for _, consumer := range k.consumers {
			if consumer.names(c.get("anonymous")) {
				config["anonymous_consumer"] = consumer.username
			}
		}
	}
	return config
}

// acl names the consumers that are in the groups.
func (k *kong) acl(c *value) (string, map[string]any) {
	allowed := append(c.get("allow").texts(), c.get("whitelist").texts()...)
	denied := k.members(append(c.get("deny").texts(), c.get("blacklist").texts()...))
	switch {
	case len(allowed) > 0 && len(k.members(allowed)) == 0:
		return "", nil
	case len(allowed) > 0:
		return "consumer-restriction", map[string]any{"whitelist": k.members(allowed)}
	case len(denied) > 0:
		return "consumer-restriction", map[string]any{"blacklist": denied}
	}
	return "", map[string]any{}
}

func kongCORS(c *value) map[string]any {
	config := map[string]any{}
	credentials := c.get("credentials").is(false)
	wild := "*"
	if credentials {
		wild, config["allow_credential"] = "**", true
	}
	var names, regexes []string
	for _, origin := range c.get("origins").texts() {
		switch {
		case origin == "*":
			names = append(names, wild)
		case strings.ContainsAny(origin, `*\^$|()[]+?`):
			regexes = append(regexes, "^(?:"+origin+")$")
		default:
			names = append(names, origin)
		}
	}
	switch {
	case len(regexes) > 0:
		for _, name := range names {
			regexes = append(regexes, "^"+strings.ReplaceAll(name, ".", `\.`)+"$")
		}
		config["allow_origins_by_regex"] = regexes
	case len(names) > 0:
		config["allow_origins"] = strings.Join(names, ",")
	default:
		config["allow_origins"] = wild
	}
	config["allow_methods"], config["allow_headers"] = wild, wild
	if methods := c.get("methods").texts(); len(methods) > 0 {
		config["allow_methods"] = strings.Join(methods, ",")
	}
	if headers := c.get("headers").texts(); len(headers) > 0 {
		config["allow_headers"] = strings.Join(headers, ",")
	}
	if headers := c.get("exposed_headers").texts(); len(headers) > 0 {
		config["expose_headers"] = strings.Join(headers, ",")
	}
	if age := c.get("max_age"); age != nil {
		config["max_age"] = age.number(0)
	}
	return config
}

var kongWindows = []struct {
	name    string
	seconds float64
}{{"second", 1}, {"minute", 60}, {"hour", 3600}, {"day", 86400}, {"month", 30 * 86400}, {"year", 365 * 86400}}

// rateLimiting makes limit-count of Kong's windows. A consumer can have one limit only: that
// which allows the fewest requests in the long run.
func (k *kong) rateLimiting(p *kongPlugin, on auth) (string, map[string]any) {
	c := p.config
	config := map[string]any{"rejected_code": c.get("error_code").number(429)}
	if message := c.get("error_message").text(); message != "" && message != "API rate limit exceeded" {
		config["rejected_msg"] = message
	}
	if c.get("hide_client_headers").is(false) {
		config["show_limit_quota_header"] = false
	}
	k.limitPolicy(c, config)
	key := "remote_addr"
	switch by := cmp.Or(c.get("limit_by"), c.get("identifier")).text(); {
	case by == "header":
		key = variableOf(c.get("header_name").text())
	case by == "service", by == "path":
		config["key_type"], key = "constant", "all"
	case by != "ip" && on.known:
		key = "consumer_name"
	}
	type window struct{ count, seconds float64 }
	var windows []window
	for _, w := range kongWindows {
		if count := c.get(w.name).number(0); count > 0 {
			windows = append(windows, window{count, w.seconds})
		}
	}
	sizes := c.get("window_size").items() // of rate-limiting-advanced
	for i, limit := range c.get("limit").items() {
		if i < len(sizes) {
			windows = append(windows, window{limit.number(0), sizes[i].number(60)})
		}
	}
	// Where a window is shorter than the interval, each request asks Redis.
	if every := c.get("sync_rate").number(0); every > 0 && config["policy"] != nil && config["policy"] != "group" &&
		!slices.ContainsFunc(windows, func(w window) bool { return w.seconds <= every }) {
		config["sync_interval"] = max(every, 0.1)
	}
	switch {
	case len(windows) == 0:
		return "", map[string]any{}
	case len(windows) > 1 && (!on.consumer || config["policy"] != nil):
		var rules []any
		if config["key_type"] == nil {
			key = "$" + key
		}
		delete(config, "key_type")
		for _, w := range windows {
			rules = append(rules, map[string]any{"count": w.count, "time_window": w.seconds, "key": key})
		}
		config["rules"] = rules
		return "limit-count", config
	case len(windows) > 1:
		k.left(c, "becomes its lowest limit: a consumer can have only one", "")
	}
	lowest := slices.MinFunc(windows, func(a, b window) int { return cmp.Compare(a.count/a.seconds, b.count/b.seconds) })
	config["key"], config["count"], config["time_window"] = key, lowest.count, lowest.seconds
	return "limit-count", config
}
