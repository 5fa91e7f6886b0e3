package convert

import (
	"cmp"
	"net/url"
	"regexp"
	"strconv"
	"strings"

	"github.com/musterhq/muster/resource"
)

// ingressPlugins gives a service the plugins that do what annotations ask for.
func (k *kubernetes) ingressPlugins(i ingress, to plugins) {
	add := func(name string, config map[string]any, from *value) {
		k.add(to, resource.WhereService, name, config, from)
	}
	i.nothingToDo()
	if v := i.note("enable-cors"); v.is(false) {
		add("cors", i.cors(), v)
	}
	if v := i.note("whitelist-source-range", "allowlist-source-range"); v != nil {
		add("ip-restriction", map[string]any{"whitelist": v.texts()}, v)
	} else if v := i.note("denylist-source-range", "blocklist-source-range"); v != nil {
		add("ip-restriction", map[string]any{"blacklist": v.texts()}, v)
	}
	if v := i.note("proxy-body-size"); v != nil {
		if bytes := bytesOf(v); bytes > 0 {
			add("client-control", map[string]any{"max_body_size": bytes}, v)
		}
	}
	if v := i.note("limit-rps"); v != nil {
		add("limit-req", i.limit(v.number(1)), v)
	} else if v := i.note("limit-rpm"); v != nil {
		add("limit-req", i.limit(v.number(1)/60), v)
	}
	if v := i.note("limit-connections"); v != nil {
		// An Envoy without an agent is to serve the route without the limit.
		add("limit-conn", map[string]any{"conn": v.number(1), "burst": 0.0, "default_conn_delay": 0.1, "key": "remote_addr", "allow_degradation": true}, v)
	}
	if v := i.note("mirror-target"); v != nil {
		target, _ := url.Parse(strings.ReplaceAll(v.text(), "$", ""))
		if target != nil && target.Host != "" {
			add("proxy-mirror", map[string]any{"host": target.Scheme + "://" + target.Host}, v)
		}
		i.note("mirror-request-body", "mirror-host")
	}
	for _, redirect := range []struct {
		note string
		code float64
	}{{"permanent-redirect", 301}, {"temporal-redirect", 302}, {"http-redirect", 302}} {
		if v := i.note(redirect.note); v != nil {
			add("redirect", map[string]any{"uri": v.text(), "ret_code": i.note(redirect.note + "-code").number(redirect.code)}, v)
		}
	}
	k.ingressAuth(i, to)
	headers := map[string]any{}
	if path := i.note("x-forwarded-prefix").text(); path != "" {
		headers["X-Forwarded-Prefix"] = path
	}
	k.snippets(i, to, headers)
	k.unknownGuards(i, to)
	if len(headers) > 0 {
		add("proxy-rewrite", map[string]any{"headers": map[string]any{"set": headers}}, i.value)
	}
}

// nothingToDo reads the annotations that ask for what data planes do anyway, or that are
// about nginx's own buffers and logs.
func (i ingress) nothingToDo() {
	for _, name := range strings.Fields(`proxy-buffering proxy-buffer-size proxy-buffers-number proxy-busy-buffers-size
		proxy-max-temp-file-size proxy-request-buffering client-body-buffer-size proxy-http-version websocket-services
		connection-proxy-header enable-access-log enable-rewrite-log service-upstream http2-push-preload
		preserve-trailing-slash ssl-prefer-server-ciphers proxy-next-upstream proxy-next-upstream-timeout`) {
		i.note(name)
	}
}

func (i ingress) cors() map[string]any {
	text := func(name, otherwise string) string {
		return strings.ReplaceAll(cmp.Or(i.note(name).text(), otherwise), " ", "")
	}
	config := map[string]any{
		"allow_origins": text("cors-allow-origin", "*"),
		"allow_methods": text("cors-allow-methods", "GET,PUT,POST,DELETE,PATCH,OPTIONS"),
		"allow_headers": text("cors-allow-headers", "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization"),
	}
	if names := text("cors-expose-headers", ""); names != "" {
		config["expose_headers"] = names
	}
	if i.nginx {
		config["max_age"] = i.note("cors-max-age").number(1728000)
	}
	if i.note("cors-allow-credentials").is(i.nginx) {
		allowCredentials(config)
	}
	return withWildOrigins(config)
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
func withWildOrigins(config map[string]any) map[string]any {
	origins, _ := config["allow_origins"].(string)
	if !strings.Contains(strings.Trim(origins, "*"), "*") {
		return config
	}
	delete(config, "allow_origins")
	var regexes []string
	for _, origin := range splitList(origins) {
		regexes = append(regexes, "^"+strings.ReplaceAll(regexp.QuoteMeta(origin), `\*`, `[^/]+`)+"$")
	}
	config["allow_origins_by_regex"] = regexes
	return config
}

// limit is limit-req for a number of requests a second.
func (i ingress) limit(rate float64) map[string]any {
	most := rate * i.note("limit-burst-multiplier").number(5)
	return map[string]any{"rate": rate, "burst": most, "nodelay": true, "key": "remote_addr", "rejected_code": 503.0}
}

// ingressAuth carries over who is let in.
func (k *kubernetes) ingressAuth(i ingress, to plugins) {
	if address := i.note("auth-url", "auth-uri"); address != nil {
		config := map[string]any{"uri": address.text(), "request_headers": []string{"Authorization", "Cookie"}}
		if names := i.note("auth-request-headers").texts(); len(names) > 0 {
			config["request_headers"] = names
		}
		if names := i.note("auth-response-headers", "auth-upstream-headers").texts(); len(names) > 0 {
			config["upstream_headers"] = names
		}
		if names := i.note("auth-client-headers").texts(); len(names) > 0 {
			config["client_headers"] = names
		}
		if method := i.note("auth-method").text(); method == "POST" {
			config["request_method"] = method
		}
		k.add(to, resource.WhereService, "forward-auth", config, address)
		if page := i.note("auth-signin"); page != nil {
			k.left(page, "is skipped: rejected clients get the response of auth-url", "")
		}
	}
	switch kind := i.note("auth-type"); kind.text() {
	case "":
	case "keyAuth":
		k.add(to, resource.WhereService, "key-auth", map[string]any{}, kind)
	case "basicAuth":
		k.add(to, resource.WhereService, "basic-auth", map[string]any{}, kind)
	default:
		// The Secret holds hashes, and its users are no consumers.
		k.close(to, resource.WhereService, "auth-type", "the passwords in its Secret are hashes, which only nginx can check", kind)
		for _, name := range []string{"auth-secret", "auth-secret-type", "auth-realm"} {
			i.note(name)
		}
	}
}

// guardNote matches annotations, of whatever gateway, that say who is let in.
var guardNote = regexp.MustCompile(`(?i)auth|middlewares|/plugins$|(allow|white|deny|black|block)[a-z-]*(list|range)|jwt|oidc`)

// unknownGuards closes a service with an annotation that may keep callers out.
func (k *kubernetes) unknownGuards(i ingress, to plugins) {
	guarded := i.note("auth-url", "auth-uri", "auth-type", "auth-tls-secret") != nil
	if guarded {
		for _, name := range strings.Fields("auth-cache-key auth-cache-duration auth-keepalive auth-always-set-cookie auth-signin-redirect-param auth-tls-pass-certificate-to-upstream auth-tls-error-page") {
			i.note(name)
		}
	}
	i.note("enable-global-auth", "auth-tls-verify-client")
	if i.annotations == nil {
		return
	}
	annotations, _ := i.annotations.data.([]member)
	for _, a := range annotations {
		if !a.read && guardNote.MatchString(a.name) && !(guarded && strings.Contains(a.name, "/auth-")) {
			k.close(to, resource.WhereService, a.name, "it is not supported", a.value)
			a.read = true
		}
	}
}

// directive matches a line of nginx's configuration that sets a header.
var directive = regexp.MustCompile(`^(more_set_headers|add_header|proxy_set_header)\s+(?:"([^"]*)"|'([^']*)'|([^\s"';]+))(?:\s+(?:"([^"]*)"|'([^']*)'|([^"';]*?)))?(?:\s+always)?$`)

// statement matches what stands before a semicolon, or a comment.
var statement = regexp.MustCompile(`#[^\n]*|(?:"[^"]*"|'[^']*'|[^;"'#])+`)

// closing matches the directives that keep callers out.
var closing = regexp.MustCompile(`\b(deny|auth_basic|auth_request|satisfy|return\s+4\d\d|ssl_verify_client)\b`)

// snippets carries over the headers that snippets of nginx's configuration set.
func (k *kubernetes) snippets(i ingress, to plugins, request map[string]any) {
	response := map[string]any{}
	for _, name := range []string{"configuration-snippet", "server-snippet"} {
		v := i.note(name)
		if closing.MatchString(v.text()) {
			k.close(to, resource.WhereService, name, "it restricts access with nginx directives", v)
			continue
		}
		if strings.Contains(v.text(), "{") {
			k.left(v, "is skipped: only nginx directives that set headers are converted", "")
			continue
		}
		for _, line := range statement.FindAllString(v.text(), -1) {
			line = strings.TrimSpace(line)
			if line == "" || line[0] == '#' {
				continue
			}
			m := directive.FindStringSubmatch(line)
			if m == nil {
				k.left(v, strconv.Quote(line)+" is skipped: only nginx directives that set headers are converted", "")
				continue
			}
			header, text := m[2]+m[3]+m[4], m[5]+m[6]+m[7]
			if m[1] == "more_set_headers" {
				header, text, _ = strings.Cut(header, ":")
			}
			into := response
			if m[1] == "proxy_set_header" {
				into = request
			}
			into[header] = strings.TrimSpace(text)
		}
	}
	if len(response) > 0 {
		k.add(to, resource.WhereService, "response-rewrite", map[string]any{"headers": map[string]any{"set": response}}, i.value)
	}
}

// bytesOf reads a size of nginx: 8m, 512k, 1024.
func bytesOf(v *value) float64 {
	text := strings.ToLower(v.text())
	unit := map[string]float64{"k": 1 << 10, "m": 1 << 20, "g": 1 << 30}[text[max(0, len(text)-1):]]
	n, _ := strconv.ParseFloat(strings.TrimRight(text, "kmg"), 64)
	return n * cmp.Or(unit, 1)
}
