package convert

import (
	"cmp"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/closed"
	"github.com/musterhq/muster/resource"
)

// ingressAuth converts external and basic authentication. APISIX's plugins go to the service, those for
// ingress-nginx into shared, since ACME challenges are exempt from them.
func (k *kubernetes) ingressAuth(i ingress, to plugins, shared *pathPlugins) {
	shared.auth = plugins{}
	if address := i.note("auth-url"); address != nil {
		shared.authRequest = k.authRequest(i, to, address)
	}
	if global := i.note("enable-global-auth"); global != nil && i.flag(true, "enable-global-auth") && shared.authRequest == nil {
		k.close(shared.auth, resource.WhereRoute, "enable-global-auth", "there is no global authentication; set auth-url on the Ingress", global)
	}
	if address := i.note("auth-uri"); address != nil {
		config := map[string]any{"uri": address.text()}
		for field, name := range map[string]string{"request_headers": "auth-request-headers", "upstream_headers": "auth-upstream-headers", "client_headers": "auth-client-headers"} {
			if names := i.note(name).texts(); len(names) > 0 {
				config[field] = names
			}
		}
		if !i.flag(true, "auth-ssl-verify") {
			config["ssl_verify"] = false
		}
		k.add(to, resource.WhereService, "forward-auth", config, address)
	}
	switch kind := i.note("auth-type"); kind.text() {
	case "":
	case "keyAuth", "basicAuth":
		k.add(to, resource.WhereService, apisixAuth[kind.text()], map[string]any{}, kind)
	default:
		config, problem := k.htpasswd(i)
		if kind.text() != "basic" {
			problem = "only basic is supported"
		}
		if problem != "" {
			k.close(shared.auth, resource.WhereRoute, "auth-type", problem, kind)
			return
		}
		k.add(shared.auth, resource.WhereRoute, "htpasswd-auth", config, kind)
	}
}

// passwordHash matches the start of the hashes that htpasswd-auth verifies.
var passwordHash = regexp.MustCompile(`^\$(2[aby]|apr1)\$`)

// htpasswd returns the configuration of htpasswd-auth, or why there is none.
func (k *kubernetes) htpasswd(i ingress) (config map[string]any, problem string) {
	ref, kind, realm := i.note("auth-secret"), i.note("auth-secret-type").text(), i.note("auth-realm").text()
	hashes, found := k.entries(i, "Secret", ref)
	switch {
	case ref == nil:
		return nil, "auth-secret is missing"
	case !found:
		return nil, "the Secret " + ref.text() + " is not in the files"
	case kind == "" || kind == "auth-file":
		file := hashes["auth"]
		clear(hashes)
		for _, line := range slices.Backward(strings.Split(file, "\n")) { // a user's first line counts
			if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
				user, rest, _ := strings.Cut(line, ":")
				hashes[user], _, _ = strings.Cut(rest, ":")
			}
		}
	case kind != "auth-map":
		return nil, "auth-secret-type must be auth-file or auth-map"
	}
	var users []any
	for _, user := range slices.Sorted(maps.Keys(hashes)) {
		if !passwordHash.MatchString(hashes[user]) {
			return nil, "the Secret " + ref.text() + " has a hash that is neither bcrypt nor apr1; create it with htpasswd -B"
		}
		users = append(users, map[string]any{"username": user, "hash": strings.TrimSpace(hashes[user])})
	}
	if len(users) == 0 {
		return nil, "the Secret " + ref.text() + " has no users"
	}
	config = map[string]any{"users": users, "hide_credentials": true}
	if realm != "" {
		config["realm"] = realm
	}
	return config, ""
}

// authRequest returns the configuration of auth-request.
func (k *kubernetes) authRequest(i ingress, to plugins, address *value) map[string]any {
	config, headers := map[string]any{"uri": strings.TrimSpace(address.text())}, map[string]string{"X-Sent-From": "nginx-ingress-controller"}
	if !i.flag(true, "auth-ssl-verify") {
		config["ssl_verify"] = false
	}
	if method := i.note("auth-method").text(); method != "" {
		config["method"], headers["X-Original-URI"], headers["X-Scheme"] = method, "$request_uri", "$scheme"
	}
	if names := i.note("auth-response-headers").texts(); len(names) > 0 {
		config["upstream_headers"] = names
	}
	if i.flag(false, "auth-always-set-cookie") {
		config["always_set_cookie"] = true
	}
	parameter := cmp.Or(i.note("auth-signin-redirect-param").text(), "rd")
	if page := i.note("auth-signin").text(); page != "" {
		config["signin"] = signInURL(strings.TrimSpace(page), parameter)
	}
	if redirect := i.note("auth-request-redirect").text(); redirect != "" {
		headers["X-Auth-Request-Redirect"] = redirect
	}
	if ref := i.note("auth-proxy-set-headers"); ref != nil {
		entries, found := k.entries(i, "ConfigMap", ref)
		headerValues(headers).setAll(entries)
		if !found {
			k.close(to, resource.WhereService, "auth-proxy-set-headers", "its ConfigMap is not in the files", ref)
		} else if omitted := k.omittedHeader(i, ref); omitted != "" { // the service would get the client's
			k.close(to, resource.WhereService, "auth-proxy-set-headers", omitted, ref)
		}
	}
	s := k.snippet(i, to, "auth-snippet")
	headerValues(headers).setAll(s.request)
	if s.changesResponses() {
		k.left(i.note("auth-snippet"), "is converted without its response headers", "")
	}
	config["headers"] = headers
	return config
}

// hideFromAuth keeps a header that a snippet sets for the backend from the auth service, which would take
// it for the client's: proxy-rewrite runs first. config is that of auth-request, or nil.
func (k *kubernetes) hideFromAuth(config map[string]any, header string, from *value) {
	headers, _ := config["headers"].(map[string]string)
	name := strings.ToLower(header)
	if headers == nil || hasHeader(headers, name) || slices.Contains(proxyHeaders, name) {
		return
	}
	headers[header] = ""
	if isCredential(name) {
		k.left(from, "sets "+header+", so the auth service does not get the client's", "")
	}
}

// proxyHeaders describe the connection. auth-request sets them itself, or they admit nobody.
var proxyHeaders = strings.Fields("host connection upgrade x-real-ip x-forwarded-for x-forwarded-host x-forwarded-port x-forwarded-proto x-original-url x-original-method")

func isCredential(header string) bool {
	return strings.EqualFold(header, "Authorization") || strings.EqualFold(header, "Cookie")
}

// signInURL adds the original URL to the query of the sign-in page, unless it has that parameter.
func signInURL(page, parameter string) string {
	_, query, hasQuery := strings.Cut(page, "?")
	if values, _ := url.ParseQuery(query); values.Get(parameter) != "" { // it returns what it could read
		return page
	}
	separator := "?"
	if hasQuery {
		separator = "&"
	}
	return page + separator + parameter + "=$scheme://$http_host$escaped_request_uri"
}

// authority matches the scheme, host and port of a URL. A variable that holds a path ends them.
var authority = regexp.MustCompile(`^.*?://.*?(?:[/?]|\$\{?(?:request_uri|uri)\b|$)`)

// pathAuth gives the route for a name of a host its authentication.
func (k *kubernetes) pathAuth(i ingress, r *kubeRoute, shared pathPlugins, h Host, name string, backend *value) {
	for plugin, config := range shared.auth {
		r.Plugins[plugin] = proto.CloneOf(config)
	}
	if shared.authRequest == nil {
		return
	}
	config, from := maps.Clone(shared.authRequest), i.note("auth-url")
	for field, v := range config {
		switch v := v.(type) {
		case string:
			config[field] = i.expand(v, backend)
		case map[string]string:
			headers := map[string]any{}
			for header, text := range v {
				headers[header] = i.expand(text, backend)
			}
			config[field] = headers
		}
	}
	// Clients must not choose the server that is asked, so only a known host replaces $host.
	uri, chosen := config["uri"].(string), false
	server := authority.FindString(uri)
	config["uri"] = replaceVariables(server, func(variable string) (string, bool) {
		if variable == "scheme" && i.toHTTPS(h) {
			return "https", true
		}
		known := slices.Contains([]string{"host", "http_host", "server_name"}, variable) && name != "" && name[0] != '*'
		chosen = chosen || (!known && variable != "request_uri" && variable != "uri")
		return name, known
	}) + uri[len(server):]
	if chosen {
		k.close(r.GetPlugins(), resource.WhereRoute, "auth-url", "its host can have no variable but $host, in a rule with an exact host, and $scheme needs the redirect to HTTPS", from)
		return
	}
	if isPodURL(config["uri"].(string)) {
		config["ssl_verify"] = false
	}
	if !k.forwardAuth(r, config, from) {
		k.add(r.GetPlugins(), resource.WhereRoute, "auth-request", config, from)
	}
}

// forwardAuth uses forward-auth where auth-request refuses the URL, as it does a very long one, and
// reports whether it did.
func (k *kubernetes) forwardAuth(r *kubeRoute, request map[string]any, from *value) bool {
	uri, _ := request["uri"].(string)
	headers, _ := request["headers"].(map[string]any)
	headers = maps.Clone(headers)
	maps.DeleteFunc(headers, func(name string, text any) bool { return text == "" && !isCredential(name) }) // forward-auth sends no others
	if strings.Contains(uri, "$") || len(headers) > 1 || k.accepts("auth-request", map[string]any{"uri": uri}) || closed.Is(r.GetPlugins()) {
		return false
	}
	config := map[string]any{"uri": uri, "request_headers": []string{"Authorization", "Cookie"}}
	if names := request["upstream_headers"]; names != nil {
		config["upstream_headers"] = names
	}
	if !k.accepts("forward-auth", config) {
		return false
	}
	k.add(r.GetPlugins(), resource.WhereRoute, "forward-auth", config, from)
	k.left(from, "becomes forward-auth, since auth-request is not available: the service gets only Authorization and Cookie, and auth-signin is skipped", "")
	return true
}
