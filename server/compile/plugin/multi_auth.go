package plugin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/resource"
)

// multiAuth takes the credentials of several plugins.
func multiAuth() Plugin {
	one := map[string]Plugin{}
	for _, p := range []Plugin{basicAuth(), jwtAuth(), keyAuth()} {
		one[p.Name] = p
	}
	return Plugin{
		Name: "multi-auth",
		Text: `Accepts any of several authentication methods: an API key, a username and password, or a JWT.

If a caller sends several, only the one that is listed first is checked; API7 tries the next if it is invalid.
Only the last plugin can have an
anonymous_consumer.

A rejection has the WWW-Authenticate header of the last plugin. List basic-auth last if browsers are to ask for a
password.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      multi-auth:
        auth_plugins:
          - key-auth: {header: X-API-Key}
          - basic-auth: {}
    routes:
      - {name: orders, uris: [/orders/*]}`,
		Position: rewriteAt(110),
		Inspects: beforeRewrites,
		Phase:    Authentication,
		Schemas: Schemas{}.on(`{
			"type": "object",
			"properties": {
				"auth_plugins": {"type": "array", "minItems": 2, "items": {"type": "object", "additionalProperties": {}},
					"description": "The plugins key-auth, basic-auth and jwt-auth, each with its configuration."}
			},
			"required": ["auth_plugins"]
		}`, resource.WhereService, resource.WhereRoute).on(`{"x-unsupported": "put it on services"}`, resource.WhereGlobalRule),
		Check: func(config Config) resource.Problems {
			var problems resource.Problems
			seen := map[string]bool{}
			for _, a := range alternatives(config) {
				p, known := one[a.name]
				switch {
				case !known:
					problems = append(problems, problemAt(a.path, resource.CodeUnsupported, "cannot be combined with other plugins", "only key-auth, basic-auth and jwt-auth are supported")...)
					continue
				case seen[a.name]:
					problems = append(problems, problemAt(a.path, resource.CodeConflict, "is listed twice", "remove one")...)
				}
				seen[a.name] = true
				schema := p.Schemas[resource.WhereRoute]
				found := schema.check(a.path, a.config)
				if len(found) == 0 && p.Check != nil {
					found = p.Check(Config{Struct: a.config.GetStructValue(), schema: schema, where: resource.WhereRoute})
					for i := range found {
						found[i].Path = a.path + "." + found[i].Path
					}
				}
				if a.name == "key-auth" && strings.EqualFold(a.config.GetStructValue().GetFields()["header"].GetStringValue(), "authorization") {
					found = append(found, problemAt(a.path+".header", resource.CodeUnsupported, "is the header that the other plugins read credentials from", "use another header for the key")...)
				}
				problems = append(problems, found...)
			}
			return problems
		},
		CheckNew: func(config Config) resource.Problems {
			var problems resource.Problems
			for _, a := range alternatives(config) {
				schema := one[a.name].Schemas[resource.WhereRoute]
				problems = append(problems, schema.unused(a.path, a.config, true)...)
				problems = append(problems, under(a.path, one[a.name].CheckNew(Config{Struct: a.config.GetStructValue(), schema: schema, where: resource.WhereRoute}))...)
			}
			if slices.ContainsFunc(alternatives(config), alternative.hasOwnHeader) {
				problems = append(problems, difference("auth_plugins",
					"of several credentials in a request only the first is checked; API7 tries the next if it is invalid",
					"have clients send one kind of credential")...)
			}
			return problems
		},
		Compile: func(out *Output, config Config) {
			var c credentials
			for _, a := range alternatives(config) {
				c.order = append(c.order, a.name)
				own := Config{Struct: a.config.GetStructValue(), schema: one[a.name].Schemas[resource.WhereRoute], where: resource.WhereRoute}
				switch a.name {
				case "key-auth":
					c.keys = &keyAuthConfig{}
					own.decode(c.keys)
					c.anonymous, c.challenge = cmp.Or(c.anonymous, c.keys.Anonymous), challenge("apikey", c.keys.Realm)
				case "basic-auth":
					c.basic = &basicAuthConfig{}
					own.decode(c.basic)
					c.anonymous, c.challenge = cmp.Or(c.anonymous, c.basic.Anonymous), challenge("Basic", c.basic.Realm)
				case "jwt-auth":
					c.jwt = &jwtAuthConfig{}
					own.decode(c.jwt)
					c.anonymous, c.challenge = cmp.Or(c.anonymous, c.jwt.Anonymous), challenge("Bearer", c.jwt.Realm)
				}
			}
			out.authenticate(c)
			all := alternatives(config)
			if i := slices.IndexFunc(all, alternative.hasAnonymous); i >= 0 && i < len(all)-1 {
				out.addConflict(all[i].path+".anonymous_consumer", "keeps APISIX from ever reaching "+all[i+1].name+", whose credentials would be accepted here",
					"move anonymous_consumer to the last plugin")
			}
		},
	}
}

// alternative is one of the plugins.
type alternative struct {
	name, path string
	config     *structpb.Value
}

// hasOwnHeader reports whether a request can have the plugin's credentials beside those in Authorization.
func (a alternative) hasOwnHeader() bool {
	header := a.config.GetStructValue().GetFields()["header"].GetStringValue()
	return a.name == "key-auth" || header != "" && !strings.EqualFold(header, "authorization")
}

func (a alternative) hasAnonymous() bool {
	return a.config.GetStructValue().GetFields()["anonymous_consumer"] != nil
}

func alternatives(config Config) []alternative {
	var all []alternative
	for i, v := range config.GetFields()["auth_plugins"].GetListValue().GetValues() {
		plugins := v.GetStructValue().GetFields()
		for _, name := range sortedKeys(plugins) {
			all = append(all, alternative{name, fmt.Sprintf("auth_plugins[%d].%s", i, name), plugins[name]})
		}
	}
	return all
}
