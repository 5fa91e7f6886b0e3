package plugin

import (
	"cmp"
	"strconv"
	"strings"

	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/extension/settings"
	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
)

// This file says which headers each plugin writes, so that one object cannot undo the headers of another.

// HeaderAction is what a plugin does to a header.
type HeaderAction int

// The actions. Two plugins with the same action leave each other's result intact, unless it is [SetsHeader].
const (
	SetsHeader HeaderAction = iota + 1
	RemovesHeader
	// AddsHeader keeps the values that the header has.
	AddsHeader
	// DerivesHeader sets a value that no configuration chooses, such as the consumer's name or the request's id.
	DerivesHeader
)

// HeaderWrite is a change of one header of the request to the upstream, or of the response to the client.
type HeaderWrite struct {
	// Name is in lower case.
	Name     string
	Response bool
	Action   HeaderAction
	// Incidental is set for a default or a side effect, whose result the plugin does not depend on.
	Incidental bool
	// Field is the path in the configuration that causes the write; empty for the plugin as a whole.
	Field string
	// Value is the configured value, if there is one. It may be a secret.
	Value string
}

// Changes reports whether a write can change the result of another.
func (w HeaderWrite) Changes(other HeaderWrite) bool {
	if w.Response != other.Response || !catalog.SameHeader(w.Name, other.Name) {
		return false
	}
	respelled := w.Name != other.Name && w.Action != RemovesHeader // a write can remove the other spellings
	return w.Action != other.Action || w.Action == SetsHeader || respelled
}

// HeaderWrites lists the headers that the plugin writes. It leaves out those of code, which can write any, and those that the
// gateway gives to a plugin's own response, such as the Location of a redirect. The configuration may be invalid.
func (c Configured) HeaderWrites() []HeaderWrite {
	isCredential := (c.Where == resource.WhereConsumer || c.Where == resource.WhereCredential) && catalog.PluginNamed(c.Name).Is(catalog.Credential)
	if c.Disabled() || isCredential {
		return nil
	}
	writes, _ := headerWritesOf(c.Name, Config{Struct: c.Config})
	return writes
}

// headerWritesOf is the table of all built-in plugins. known is false for a plugin that it lacks.
func headerWritesOf(name string, c Config) (_ []HeaderWrite, known bool) {
	var w headerWrites
	fields := c.GetFields()
	switch name {
	case "proxy-rewrite":
		c, _ = withGroupHeaders(c)
		w.rewrite("headers", c.GetFields()["headers"], catalog.InRequestHeaders)
	case "response-rewrite":
		w.rewrite("headers", fields["headers"], catalog.InResponseHeaders)
		if fields["filters"] != nil {
			w.add(HeaderWrite{Action: RemovesHeader, Incidental: true, Field: "filters"}, "accept-encoding", "range")
			w.add(HeaderWrite{Response: true, Action: RemovesHeader, Incidental: true, Field: "filters"}, "content-encoding", "etag", "last-modified", "accept-ranges")
		}
	case "traffic-split":
		for i, rule := range items(c.Struct, "rules") {
			for j, to := range items(rule, "weighted_upstreams") {
				at := "rules[" + strconv.Itoa(i) + "].weighted_upstreams[" + strconv.Itoa(j) + "]"
				w.rewrite(at+".headers", to.GetFields()["headers"], catalog.InRequestHeaders)
				w.rewrite(at+".response_headers", to.GetFields()["response_headers"], catalog.InResponseHeaders)
			}
		}
	case "request-id":
		header := cmp.Or(fields["header_name"].GetStringValue(), "x-request-id")
		w.add(HeaderWrite{Action: DerivesHeader, Field: "header_name"}, header)
		if !isOff(fields["include_in_response"]) {
			w.add(HeaderWrite{Response: true, Action: DerivesHeader, Field: "include_in_response"}, header)
		}

	case "key-auth", "basic-auth", "jwt-auth", "hmac-auth", "multi-auth":
		w.add(HeaderWrite{Action: DerivesHeader}, consumerIdentity()...)
		w.hideCredentials(name, c.Struct)
	case "htpasswd-auth":
		w.hideCredentials(name, c.Struct)
	case "client-cert-auth":
		w.add(HeaderWrite{Action: DerivesHeader}, settings.ClientCertHeaders()...)
	case "openid-connect":
		w.add(HeaderWrite{Action: SetsHeader}, "x-access-token", "x-id-token", "x-refresh-token", "x-userinfo")
		if fields["access_token_in_authorization_header"].GetBoolValue() {
			w.add(HeaderWrite{Action: SetsHeader, Field: "access_token_in_authorization_header"}, "authorization")
		}
		if !fields["bearer_only"].GetBoolValue() {
			w.add(HeaderWrite{Action: SetsHeader, Incidental: true}, "cookie")
			w.add(HeaderWrite{Response: true, Action: AddsHeader, Incidental: true}, "set-cookie")
		}
	case "forward-auth":
		w.listed(HeaderWrite{Action: SetsHeader, Field: "upstream_headers"}, c)
		w.listed(HeaderWrite{Response: true, Action: SetsHeader, Incidental: true, Field: "client_headers"}, c)
	case "auth-request":
		w.listed(HeaderWrite{Action: SetsHeader, Field: "upstream_headers"}, c)
		w.add(HeaderWrite{Response: true, Action: AddsHeader, Incidental: true}, "set-cookie")
	case "opa":
		w.listed(HeaderWrite{Action: SetsHeader, Field: "send_headers_upstream"}, c)

	case "cors":
		w.add(HeaderWrite{Response: true, Action: SetsHeader}, corsOrigin, corsMethods, corsAllowedHeaders, corsMaxAge, corsExposed, "access-control-allow-credentials")
		w.add(HeaderWrite{Response: true, Action: AddsHeader, Incidental: true}, "vary")
	case "mocking":
		w.answer("response_headers", fields["response_headers"])
	case "fault-injection":
		w.answer("abort.headers", fields["abort"].GetStructValue().GetFields()["headers"])
	case "affinity-cookie", "csrf":
		w.add(HeaderWrite{Response: true, Action: AddsHeader, Incidental: true}, "set-cookie")
	case "gzip", "brotli":
		w.add(HeaderWrite{Response: true, Action: AddsHeader, Incidental: true}, "content-encoding", "vary")
	case "limit-count":
		if !isOff(fields["show_limit_quota_header"]) {
			w.add(HeaderWrite{Response: true, Action: DerivesHeader, Incidental: true, Field: "show_limit_quota_header"}, "x-ratelimit-limit", "x-ratelimit-remaining", "x-ratelimit-reset")
		}
	case "proxy-cache":
		w.add(HeaderWrite{Response: true, Action: DerivesHeader, Incidental: true}, "apisix-cache-status", "age")
		if fields["hide_cache_headers"].GetBoolValue() {
			w.add(HeaderWrite{Response: true, Action: RemovesHeader, Field: "hide_cache_headers"}, "cache-control", "expires")
		}
	case "degraphql":
		w.add(HeaderWrite{Action: SetsHeader, Incidental: true}, "content-type")
	case "real-ip": // the gateway sets the header without the plugin too
		w.add(HeaderWrite{Action: DerivesHeader, Incidental: true}, realIPHeader)
	case "opentelemetry": // after all plugins
		w.add(HeaderWrite{Action: DerivesHeader, Incidental: true}, "traceparent", "tracestate")
	case "zipkin":
		w.add(HeaderWrite{Action: DerivesHeader}, "x-b3-traceid", "x-b3-spanid", "x-b3-parentspanid", "x-b3-sampled")
		w.add(HeaderWrite{Action: RemovesHeader, Incidental: true}, "b3")

	case "api-breaker", "authz-keycloak", "client-control", "consumer-restriction", "ip-restriction", "limit-conn", "limit-req", "prometheus",
		"proxy-buffering", "proxy-control", "proxy-mirror", "redirect", "referer-restriction", "request-validation", "ua-restriction", "uri-blocker",
		"elasticsearch-logger", "file-logger", "http-logger", "kafka-logger", "loki-logger", "otlp-logger", "syslog", "tcp-logger", "udp-logger":
	default:
		return nil, resource.IsInlineCode(name)
	}
	return w, true
}

// isOff reports whether a field whose default is true is false.
func isOff(field *structpb.Value) bool { return field != nil && !field.GetBoolValue() }

type headerWrites []HeaderWrite

// add appends a copy of a write for each name.
func (w *headerWrites) add(write HeaderWrite, names ...string) {
	for _, name := range names {
		write.Name = strings.ToLower(name)
		*w = append(*w, write)
	}
}

// listed adds a write for each name in the write's field.
func (w *headerWrites) listed(write HeaderWrite, c Config) {
	for _, name := range c.GetFields()[write.Field].GetListValue().GetValues() {
		w.add(write, name.GetStringValue())
	}
}

// rewrite adds the writes of a field with add, set and remove.
func (w *headerWrites) rewrite(field string, headers *structpb.Value, place catalog.Places) {
	changes, _ := mutations(headers.GetStructValue(), place)
	for _, m := range changes {
		write := HeaderWrite{Response: place == catalog.InResponseHeaders, Field: field, Value: m.GetAppend().GetHeader().GetValue()}
		write.Action, write.Incidental = actionOf(m)
		w.add(write, changedHeader(m))
	}
}

// actionOf returns what a mutation does, and whether it does so only if the header is absent.
func actionOf(m *mutationrulesv3.HeaderMutation) (_ HeaderAction, isDefault bool) {
	switch action := m.GetAppend().GetAppendAction(); {
	case m.GetAppend() == nil:
		return RemovesHeader, false
	case action == corev3.HeaderValueOption_APPEND_IF_EXISTS_OR_ADD, action == corev3.HeaderValueOption_ADD_IF_ABSENT:
		return AddsHeader, action == corev3.HeaderValueOption_ADD_IF_ABSENT
	}
	return SetsHeader, false
}

// answer adds the configured headers of a plugin's own response.
func (w *headerWrites) answer(field string, headers *structpb.Value) {
	values := headers.GetStructValue().GetFields()
	for _, name := range sortedKeys(values) {
		value, _ := headerValue(values[name], catalog.InRequestHeaders)
		w.add(HeaderWrite{Response: true, Action: SetsHeader, Field: field, Value: value}, name)
	}
}

// hideCredentials adds the removal of the header from which a plugin reads credentials.
func (w *headerWrites) hideCredentials(plugin string, config *structpb.Struct) {
	for _, p := range HiddenPlaces(Configured{Name: plugin, Config: config}) {
		if p.InQuery {
			continue
		}
		w.add(HeaderWrite{Action: RemovesHeader, Incidental: !p.Explicit, Field: "hide_credentials"}, p.Name)
		if p.Plugin == "jwt-auth" {
			w.add(HeaderWrite{Action: RemovesHeader, Incidental: true, Field: "hide_credentials"}, "cookie")
		}
	}
}
