package promote

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// ownFields are the fields of a plugin that belong to an environment, by path, separated by spaces.
type ownFields struct {
	// needed are addresses and credentials. If the source has any of them, the target must have one too.
	needed string
	// related say how to use those, and come from the same group.
	related string
}

var redisFields = ownFields{
	"redis_host redis_cluster_nodes redis_sentinels",
	`policy redis_port redis_database redis_username redis_password redis_ssl redis_ssl_verify redis_cluster_name redis_cluster_ssl
	redis_cluster_ssl_verify redis_master_name sentinel_username sentinel_password`,
}

// pluginFields has the ownFields of plugins. A test compares it with their schemas.
var pluginFields = map[string]ownFields{
	"affinity-cookie":      {needed: "domain"},
	"auth-request":         {needed: "uri signin"},
	"authz-keycloak":       {"discovery token_endpoint resource_registration_endpoint access_denied_redirect_uri", "client_id client_secret"},
	"elasticsearch-logger": {"endpoint_addr endpoint_addrs", "auth headers"},
	"forward-auth":         {needed: "uri"},
	"htpasswd-auth":        {needed: "users"},
	"http-logger":          {"uri", "auth_header headers"},
	"kafka-logger":         {"brokers broker_list", "tls"},
	"limit-conn":           redisFields,
	"limit-count":          redisFields,
	"limit-req":            redisFields,
	"loki-logger":          {"endpoint_addrs", "tenant_id headers"},
	"opa":                  {needed: "host"},
	"openid-connect": {
		`discovery public_key jwks_uri authorization_endpoint token_endpoint introspection_endpoint end_session_endpoint
		claim_validator.issuer.valid_issuers`,
		"client_id client_secret redirect_uri post_logout_redirect_uri",
	},
	"otlp-logger":   {"uri", "headers"},
	"proxy-mirror":  {needed: "host others"},
	"proxy-rewrite": {needed: "host"},
	"real-ip":       {needed: "trusted_addresses"},
	"syslog":        {"host", "port tls"},
	"tcp-logger":    {"host", "port tls tls_options"},
	"udp-logger":    {"host", "port"},
	"zipkin":        {"endpoint", "server_addr"},
}

func (l *localizer) plugins(plugins, given, target map[string]*structpb.Struct) {
	for name, config := range plugins {
		path, own := "plugins."+name, pluginFields[name]
		// These are taken out first, so that their content is not reported again.
		had := present(config, own.needed)
		related := own.related
		if len(had) == 0 && len(present(given[name], own.needed))+len(present(target[name], own.needed)) == 0 {
			related = ""
		}
		fields := strings.Fields(own.needed + " " + related)
		for _, field := range fields {
			set(config, field, nil)
		}
		inline := inlineUpstreams(config)
		for _, u := range inline {
			delete(u.entry.GetFields(), "upstream")
		}
		l.value(path, structpb.NewStructValue(config), structpb.NewStructValue(given[name]), structpb.NewStructValue(target[name]))
		l.inline(path, inline, inlineUpstreams(given[name]), inlineUpstreams(target[name]))

		for _, field := range fields {
			set(config, field, cmp.Or(get(given[name], field), get(target[name], field)))
		}
		// A limit can do without Redis, if the file says so.
		optional := len(present(config, own.needed)) > 0 || own == redisFields && get(given[name], "policy").GetStringValue() == "local"
		for _, field := range had {
			switch {
			case get(config, field) != nil:
			case optional:
				l.omitted = append(l.omitted, path+"."+field)
			default:
				l.missing = append(l.missing, path+"."+field)
			}
		}
	}
}

// present returns those of the fields that a configuration has.
func present(config *structpb.Struct, fields string) []string {
	return slices.DeleteFunc(strings.Fields(fields), func(field string) bool { return get(config, field) == nil })
}

func get(config *structpb.Struct, path string) *structpb.Value {
	name, rest, nested := strings.Cut(path, ".")
	if nested {
		return get(config.GetFields()[name].GetStructValue(), rest)
	}
	return config.GetFields()[name]
}

// set writes a field, or deletes it if v is nil.
func set(config *structpb.Struct, path string, v *structpb.Value) {
	if v == nil && get(config, path) == nil {
		return
	}
	if config.Fields == nil {
		config.Fields = map[string]*structpb.Value{}
	}
	switch name, rest, nested := strings.Cut(path, "."); {
	case nested:
		if config.GetFields()[name].GetStructValue() == nil {
			config.Fields[name] = structpb.NewStructValue(&structpb.Struct{})
		}
		set(config.GetFields()[name].GetStructValue(), rest, v)
	case v == nil:
		delete(config.GetFields(), name)
	default:
		config.Fields[name] = v
	}
}

// inlineUpstream is an upstream in a rule of traffic-split.
type inlineUpstream struct {
	path string
	// place is the rule's conditions and the position among its inline upstreams. It survives a reordering of the rules.
	place   string
	entry   *structpb.Struct
	written *structpb.Value
	// decoded is nil if the upstream is invalid.
	decoded *musterv1.Upstream
}

func inlineUpstreams(config *structpb.Struct) (all []inlineUpstream) {
	for i, rule := range get(config, "rules").GetListValue().GetValues() {
		first := len(all)
		for j, entry := range get(rule.GetStructValue(), "weighted_upstreams").GetListValue().GetValues() {
			u := inlineUpstream{path: fmt.Sprintf("rules[%d].weighted_upstreams[%d].upstream", i, j), entry: entry.GetStructValue()}
			if u.written = get(u.entry, "upstream"); u.written == nil {
				continue
			}
			text, _ := u.written.MarshalJSON() // DecodeObject refuses an empty text
			if r, _, problems := resource.DecodeObject(musterv1.Kind_KIND_UPSTREAM, text); len(problems) == 0 {
				u.decoded = r.GetUpstream()
			}
			all = append(all, u)
		}
		match, _ := json.Marshal(get(rule.GetStructValue(), "match").AsInterface()) // it was read from JSON
		for n := first; n < len(all); n++ {
			all[n].place = fmt.Sprintf("%s %d/%d", match, n-first, len(all)-first)
		}
	}
	return all
}

// counterpart finds an inline upstream among those of another group: by name if both have one, else by place.
func (u inlineUpstream) counterpart(others []inlineUpstream, alone bool) inlineUpstream {
	for _, other := range others {
		same := other.place == u.place || alone && len(others) == 1
		if a, b := u.decoded.GetName(), other.decoded.GetName(); a != "" && b != "" {
			same = a == b
		}
		if same {
			return other
		}
	}
	return inlineUpstream{}
}

// inline treats the upstreams of traffic-split like any other.
func (l *localizer) inline(path string, source, given, target []inlineUpstream) {
	for _, u := range source {
		at := path + "." + u.path
		g, t := u.counterpart(given, len(source) == 1), u.counterpart(target, len(source) == 1)
		if u.decoded == nil {
			l.missing = append(l.missing, at)
			continue
		}
		l.upstream(at, u.decoded, g.decoded, t.decoded)
		v := t.written
		if !proto.Equal(u.decoded, t.decoded) {
			v = &structpb.Value{}
			if text, err := (protojson.MarshalOptions{UseProtoNames: true}).Marshal(u.decoded); err != nil || v.UnmarshalJSON(text) != nil {
				l.missing = append(l.missing, at)
			}
		}
		set(u.entry, "upstream", v)
	}
}
