package convert

import (
	"cmp"
	"maps"
	"math"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/closed"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// pathPlugins is what the annotations of an Ingress give each of its paths, since it depends on the host,
// the path or the backend.
type pathPlugins struct {
	// headers are set on requests. An empty value removes the header.
	headers headerValues
	// forwarded are the headers of that kind that the service sets. A route that changes others repeats them.
	forwarded map[string]string
	// auth has the authentication plugins that are the same for all paths.
	auth plugins
	// authRequest is the configuration of auth-request, before variables are expanded.
	authRequest map[string]any
	// upstream has no nodes.
	upstream *musterv1.Upstream
}

// ingressPlugins gives a service the plugins that do what annotations ask for.
func (k *kubernetes) ingressPlugins(i ingress, s *kubeService) pathPlugins {
	to := s.GetPlugins()
	add := func(name string, config map[string]any, from *value) {
		k.add(to, resource.WhereService, name, config, from)
	}
	if i.flag(false, "enable-cors") {
		add("cors", k.cors(i), i.note("enable-cors"))
	}
	k.sourceRanges(i, to)
	k.limits(i, to)
	if v := i.note("mirror-target"); v != nil {
		address, _, _ := strings.Cut(v.text(), "$")
		if target, err := url.Parse(address); err != nil || target.Host == "" {
			v.expect("a URL with a fixed host")
		} else {
			config := map[string]any{"host": target.Scheme + "://" + target.Host}
			if isPodURL(address) {
				config["ssl_verify"] = false
			}
			add("proxy-mirror", config, v)
			if strings.Trim(target.Path, "/") != "" {
				k.left(v, "is converted without its path: copies keep the request's", "")
			}
		}
	}
	for _, redirect := range []struct {
		note string
		code float64
	}{{"permanent-redirect", 301}, {"temporal-redirect", 302}, {"http-redirect", 301}} {
		if v := i.note(redirect.note); v != nil && (redirect.note != "http-redirect" || !i.flag(false, "http-to-https")) {
			config := map[string]any{"uri": i.expand(v.text(), nil), "ret_code": i.note(redirect.note + "-code").number(redirect.code)}
			if !k.accepts("redirect", config) { // the backend was not to get these requests
				k.close(to, resource.WhereService, redirect.note, "its target or status is not supported", v)
				continue
			}
			add("redirect", config, v)
		}
	}
	shared := pathPlugins{headers: map[string]string{}, upstream: k.upstreamSettings(i, to)}
	if path := i.note("x-forwarded-prefix").text(); path != "" {
		shared.headers["X-Forwarded-Prefix"] = path
	}
	if i.forNginx && i.nginx {
		// Backends of ingress-nginx trust these, since it never passes on the client's.
		shared.forwarded = map[string]string{"X-Forwarded-For": "$remote_addr", "X-Forwarded-Scheme": "", "X-Scheme": "", "Proxy": ""}
	}
	k.ingressAuth(i, to, &shared)
	k.snippets(i, to, &shared)
	k.apisixAnnotations(i, to)
	k.pluginConfig(i, to)
	if len(shared.forwarded) > 0 && to["proxy-rewrite"] == nil && !k.isShared(s, "proxy-rewrite") { // a service has only one
		add("proxy-rewrite", map[string]any{"headers": i.headerChanges(shared.forwarded, nil)}, i.value)
	}
	return shared
}

// isShared reports whether a service will get a plugin from a global rule or a GatewayProxy.
func (k *kubernetes) isShared(s *kubeService, plugin string) bool {
	return slices.ContainsFunc(slices.Concat(k.everywhere, s.shared), func(p sharedPlugins) bool { return p.plugins[plugin] != nil })
}

// accepts reports whether a route can have a plugin with all of a configuration.
func (k *kubernetes) accepts(name string, config map[string]any) bool {
	return k.problemOf(name, config) == ""
}

// problemOf says why a route cannot have a plugin with all of a configuration, or returns "".
func (k *kubernetes) problemOf(name string, config map[string]any) string {
	s, err := structpb.NewStruct(listsOf(config).(map[string]any))
	if err != nil {
		return err.Error()
	}
	if refused, _ := k.plugins.Check(name, resource.WhereRoute, s).Warnings(); len(refused) > 0 {
		return cmp.Or(refused[0].Message, "it is not valid")
	}
	return ""
}

func (k *kubernetes) cors(i ingress) map[string]any {
	text := func(name, otherwise string) string {
		return strings.Join(splitList(cmp.Or(i.note(name).text(), otherwise)), ",")
	}
	origins := text("cors-allow-origin", "*")
	// The plugin's ** would let any site read responses with credentials.
	if slices.Contains(splitList(origins), "*") || slices.Contains(splitList(origins), "**") {
		origins = "*"
	}
	methods, headers := "GET,PUT,POST,DELETE,PATCH,OPTIONS", "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization"
	if i.apisix {
		methods, headers = "*", "*"
	}
	config := map[string]any{"allow_origins": origins, "allow_methods": text("cors-allow-methods", methods), "allow_headers": text("cors-allow-headers", headers)}
	if names := text("cors-expose-headers", ""); names != "" {
		config["expose_headers"] = names
	}
	if i.nginx {
		config["max_age"] = i.note("cors-max-age").number(1728000)
	}
	// nginx responds with a literal *, which browsers do not accept for requests with credentials.
	literal := origins == "*" && i.nginx
	if i.flag(i.nginx, "cors-allow-credentials") && (origins != "*" || literal) {
		allowCredentials(config)
	}
	if literal {
		config["allow_origins"], config["literal_wildcard"] = "*", true
	}
	return withWildOrigins(config, `[A-Za-z0-9-]+`)
}

// allowCredentials lets pages send cookies. The plugin then wants ** for "any".
func allowCredentials(config map[string]any) {
	config["allow_credential"] = true
	for name, v := range config {
		if v == "*" {
			config[name] = "**"
		}
	}
}

// withWildOrigins makes a regular expression of each origin where one has a star in it.
func withWildOrigins(config map[string]any, star string) map[string]any {
	origins, _ := config["allow_origins"].(string)
	if !strings.Contains(strings.Trim(origins, "*"), "*") {
		return config
	}
	delete(config, "allow_origins")
	var regexes []string
	for _, origin := range splitList(origins) {
		regexes = append(regexes, "^"+strings.ReplaceAll(regexp.QuoteMeta(origin), `\*`, star)+"$")
	}
	config["allow_origins_by_regex"] = regexes
	return config
}

// sourceRanges converts the lists of addresses. The plugin takes one list, so an allow list loses what
// is denied.
func (k *kubernetes) sourceRanges(i ingress, to plugins) {
	allow, deny := i.note("allowlist-source-range", "whitelist-source-range"), i.note("denylist-source-range", "blocklist-source-range")
	for _, name := range []string{"allowlist-source-range", "whitelist-source-range"} {
		allow = cmp.Or(allow, i.annotations.peek(nginxDomain+"/"+name)) // ingress-nginx responds with 503 to an empty one
	}
	allowed, allowValid := rangesOf(allow)
	denied, denyValid := rangesOf(deny)
	var config map[string]any
	switch {
	case !allowValid:
		k.close(to, resource.WhereService, "allowlist-source-range", "it must list IP addresses or CIDR ranges", allow)
	case !denyValid:
		k.close(to, resource.WhereService, "denylist-source-range", "it must list IP addresses or CIDR ranges", deny)
	case allow != nil && deny != nil:
		var rest []string
		for _, p := range allowed {
			rest = append(rest, subtract(p, denied)...)
		}
		if config = map[string]any{"whitelist": rest}; len(rest) == 0 {
			config = map[string]any{"blacklist": []string{"0.0.0.0/0", "::/0"}}
		}
	case allow != nil:
		config = map[string]any{"whitelist": allow.texts()}
	case deny != nil:
		config = map[string]any{"blacklist": deny.texts()}
	}
	if config != nil {
		k.add(to, resource.WhereService, "ip-restriction", config, cmp.Or(allow, deny))
	}
}

// rangesOf reads a list of addresses and CIDR ranges. One that is present must not be empty.
func rangesOf(v *value) (ranges []netip.Prefix, valid bool) {
	for _, text := range v.texts() {
		p, err := netip.ParsePrefix(text)
		if address, notAddress := netip.ParseAddr(text); notAddress == nil {
			p, err = address.Prefix(address.BitLen())
		}
		if err != nil {
			return nil, false
		}
		ranges = append(ranges, p.Masked())
	}
	return ranges, v == nil || len(ranges) > 0
}

// subtract returns the ranges that cover p without the holes.
func subtract(p netip.Prefix, holes []netip.Prefix) []string {
	holes = slices.DeleteFunc(slices.Clone(holes), func(hole netip.Prefix) bool { return !hole.Overlaps(p) })
	if len(holes) == 0 {
		return []string{p.String()}
	}
	if slices.ContainsFunc(holes, func(hole netip.Prefix) bool { return hole.Bits() <= p.Bits() }) {
		return nil
	}
	bytes := p.Addr().AsSlice()
	bytes[p.Bits()/8] |= 0x80 >> (p.Bits() % 8)
	upper, _ := netip.AddrFromSlice(bytes) // it has the length of an address
	return append(subtract(netip.PrefixFrom(p.Addr(), p.Bits()+1), holes), subtract(netip.PrefixFrom(upper, p.Bits()+1), holes)...)
}

// maxBufferedBody is the largest limit for which bodies of unknown length may be held in memory.
const maxBufferedBody = 1 << 20

// limits converts the limits on requests, connections and bodies. 0 is no limit.
func (k *kubernetes) limits(i ingress, to plugins) {
	exempt, multiplier := i.note("limit-allowlist", "limit-whitelist"), i.note("limit-burst-multiplier").number(5)
	add := func(name string, config map[string]any, from *value) {
		config["key"] = "remote_addr"
		if exempt != nil {
			config["_meta"] = map[string]any{"filter": []any{[]any{"remote_addr", "!", "ipmatch", exempt.texts()}}}
			if _, valid := rangesOf(exempt); !valid || !k.accepts(name, config) {
				delete(config, "_meta")
				k.left(exempt, "is skipped: "+name+" applies to these addresses too", "")
			}
		}
		k.add(to, resource.WhereService, name, config, from)
	}
	// The burst is a multiple of the annotation's number, whatever its unit.
	requests := func(n, seconds float64) map[string]any {
		return map[string]any{"rate": n / seconds, "burst": n * multiplier, "nodelay": true, "rejected_code": 503.0}
	}
	rps, rpm, connections := i.note("limit-rps"), i.note("limit-rpm"), i.note("limit-connections")
	if n := rps.number(0); n > 0 {
		add("limit-req", requests(n, 1), rps)
	}
	if n := rpm.number(0); n > 0 && rps.number(0) > 0 { // a route has one limit-req
		add("limit-count", map[string]any{"count": n*multiplier + 1, "time_window": math.Round(60 * (multiplier + 1/n)), "show_limit_quota_header": false}, rpm)
	} else if n > 0 {
		add("limit-req", requests(n, 60), rpm)
	}
	if n := connections.number(0); n > 0 {
		// An Envoy without an agent is to serve the route without the limit.
		add("limit-conn", map[string]any{"conn": n, "burst": 0.0, "default_conn_delay": 0.1, "allow_degradation": true}, connections)
	}
	size := i.note("proxy-body-size")
	switch bytes := bytesOf(size); {
	case bytes > math.MaxUint32:
		k.left(size, "is skipped: limits of 4 GiB or more are not enforced", "")
	case bytes > 0:
		config := map[string]any{"max_body_size": bytes}
		if bytes > maxBufferedBody {
			config["streaming"] = true
		}
		k.add(to, resource.WhereService, "client-control", config, size)
	}
}

// bytesOf reads a size of nginx: 8m, 512k, 1024.
func bytesOf(v *value) float64 {
	text, unit := strings.ToLower(strings.TrimSpace(v.text())), uint64(1)
	if at := strings.IndexAny(text, "kmg"); at >= 0 && at == len(text)-1 {
		text, unit = text[:at], 1<<(10*(1+strings.IndexByte("kmg", text[at])))
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		v.expect("a size such as 8m")
	}
	return float64(n) * float64(unit)
}

// snippet parses a snippet annotation, and closes the service if it may restrict access.
func (k *kubernetes) snippet(i ingress, to plugins, name string) snippet {
	v := i.note(name)
	s := parseSnippet(v.text())
	if s.refused != "" {
		k.close(to, resource.WhereService, name, s.refused, v)
		return snippet{}
	}
	for _, directive := range s.skipped {
		k.left(v, "is converted without the directive "+directive, "")
	}
	return s
}

// snippets converts the headers that snippets and custom-headers set.
func (k *kubernetes) snippets(i ingress, to plugins, shared *pathPlugins) {
	var parsed []snippet
	var from *value
	for _, name := range []string{"server-snippet", "configuration-snippet"} {
		s := k.snippet(i, to, name)
		for _, header := range slices.Sorted(maps.Keys(s.request)) {
			text := s.request[header]
			maps.DeleteFunc(shared.forwarded, func(own, _ string) bool { return strings.EqualFold(own, header) })
			basic := shared.auth["htpasswd-auth"]
			switch source, password := s.fromAuth[text], basic != nil && strings.EqualFold(header, "Authorization"); {
			case shared.authRequest != nil && source != "" && variableOf(source) == variableOf(header):
				names, _ := shared.authRequest["upstream_headers"].([]string)
				shared.authRequest["upstream_headers"] = append(names, header)
			case password && isProxyDefault(header, text):
				basic.Fields["hide_credentials"] = structpb.NewBoolValue(false)
			case password && text == "", isProxyDefault(header, text):
			default:
				shared.headers.set(header, text)
				k.hideFromAuth(shared.authRequest, header, i.note(name))
			}
		}
		parsed, from = append(parsed, s), cmp.Or(i.note(name), from)
	}
	var custom map[string]string
	if v := i.note("custom-headers"); v != nil {
		custom, from = k.customHeaders(i, v), v
	}
	if changes := i.responseChanges(parsed[0], parsed[1], custom); len(changes) > 0 {
		k.add(to, resource.WhereService, "response-rewrite", map[string]any{"headers": changes}, from)
		noteUnderscores(changes, from, k.warn)
	}
}

// customHeaders returns the response headers in the ConfigMap of custom-headers. They guard nothing, so routes are
// served without those that are missing.
func (k *kubernetes) customHeaders(i ingress, ref *value) map[string]string {
	headers, found := k.entries(i, "ConfigMap", ref)
	if !found {
		k.left(ref, "is skipped: its ConfigMap is not in the files", "")
		return nil
	}
	if omitted := k.omittedHeader(i, ref); omitted != "" {
		k.left(ref, "is converted without some headers: "+omitted, "")
	}
	return headers
}

// omittedHeader says why the entries of a ConfigMap that was found are incomplete, or returns "".
func (k *kubernetes) omittedHeader(i ingress, ref *value) string {
	if k.live == nil || k.live.Omitted == nil {
		return ""
	}
	_, name, _ := strings.Cut(i.qualified(ref.text()), "/")
	if entry := k.live.Omitted(name); entry != "" {
		return "the entry " + entry + " of the ConfigMap " + name + " has several lines, or makes the headers too large"
	}
	return ""
}

// headerChanges returns the field headers of proxy-rewrite.
func (i ingress) headerChanges(headers map[string]string, backend *value) map[string]any {
	changes, set := map[string]any{}, map[string]any{}
	var remove []string
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		switch dashed := headerValues(headers).find(strings.ReplaceAll(name, "_", "-")); {
		case headers[name] != "":
			set[name] = i.expand(headers[name], backend)
			changes["set"] = set
		case headers[dashed] == "": // otherwise setting that header removes this spelling, and a removal would undo it
			remove = append(remove, name)
			changes["remove"] = remove
		}
	}
	return changes
}

// addRewrite gives a route the proxy-rewrite for its path and request headers.
func (k *kubernetes) addRewrite(i ingress, r *kubeRoute, headers, forwarded map[string]string, path, backend *value) {
	rewrite := map[string]any{}
	if k.rewritePath(i, r, rewrite, path); len(rewrite)+len(headers) == 0 {
		return
	}
	for name, text := range forwarded {
		if !hasHeader(headers, name) {
			headers[name] = text
		}
	}
	if len(headers) > 0 {
		rewrite["headers"] = i.headerChanges(headers, backend)
	}
	k.add(r.GetPlugins(), resource.WhereRoute, "proxy-rewrite", rewrite, cmp.Or(i.note("configuration-snippet"), r.from))
}

// entries returns those of the Secret or ConfigMap that an annotation names.
func (k *kubernetes) entries(i ingress, kind string, ref *value) (entries map[string]string, found bool) {
	namespace, name, _ := strings.Cut(i.qualified(ref.text()), "/")
	m := k.find(kind, namespace, name)
	if m == nil {
		return nil, false
	}
	entries = map[string]string{}
	for _, entry := range slices.Concat(m.get("data").members(), m.get("stringData").members()) {
		entries[entry.name] = m.entry(entry.name)
	}
	return entries, true
}

// qualified returns a reference as namespace/name.
func (i ingress) qualified(ref string) string {
	if ref = strings.TrimSpace(ref); strings.Contains(ref, "/") {
		return ref
	}
	return i.namespace + "/" + ref
}

// pluginConfig adds the plugins of the ApisixPluginConfig that an Ingress names.
func (k *kubernetes) pluginConfig(i ingress, to plugins) {
	ref := i.note("plugin-config-name")
	if ref == nil {
		return
	}
	config, named := k.find("ApisixPluginConfig", i.namespace, ref.text()), plugins{}
	if config == nil {
		k.close(to, resource.WhereService, "plugin-config-name", "the ApisixPluginConfig "+ref.text()+" is not in the files", ref)
		return
	}
	if k.pluginsOfConfig(named, config); closed.Is(named) {
		k.close(to, resource.WhereService, "plugin-config-name", "the ApisixPluginConfig "+ref.text()+" has an access control that cannot be applied", ref)
	}
	for _, name := range slices.Sorted(maps.Keys(named)) {
		switch {
		case to[name] == nil:
			to[name] = named[name]
		case IsGuard(name) && !proto.Equal(to[name], named[name]):
			k.close(to, resource.WhereService, name, "both an annotation and the ApisixPluginConfig configure it", ref)
		}
	}
}
