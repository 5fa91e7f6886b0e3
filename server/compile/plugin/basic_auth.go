package plugin

import (
	"encoding/base64"
	"slices"
	"strings"

	"github.com/musterhq/muster/resource"
)

// basicAuth keeps users and passwords in the shards of key-auth, as the header Authorization has
// them.
func basicAuth() Plugin {
	return Plugin{
		Name: "basic-auth",
		Text: `Requires a consumer's username and password, by HTTP basic authentication. Other requests get 401 with the
body "Client authentication failed." The word Basic may be in any case.
The base64 may lack its padding, and may end in the line break that echo adds. APISIX also ignores other white
space in it, and all that follows a second colon.

The consumer's name, which may differ from the username, is sent upstream in X-Consumer-Username.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      basic-auth: {}
    routes:
      - {name: orders, uris: [/orders/*]}
consumers:
  - username: alice
    credentials:
      - {name: main, type: basic-auth, config: {username: alice, password: a-long-random-text}}`,
		Position: rewriteAt(120),
		Inspects: beforeRewrites,
		Phase:    Authentication,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"hide_credentials": {"type": "boolean", "default": true, "description": "Whether the Authorization header is removed before the request goes upstream."},
				"realm": {"type": "string", "default": "basic", "pattern": "`+realmPattern+`", "description": "The realm that a browser shows when it prompts for the password."},
				"anonymous_consumer": `+anonymousSchema+`
			}
		}`).on(`{
			"type": "object",
			"properties": {
				"username": {"type": "string", "minLength": 1, "pattern": "^[^:]*$", "description": "The username."},
				"password": {"type": "string", "minLength": 1, "x-secret": true, "description": "The password."}
			},
			"required": ["username", "password"]
		}`, resource.WhereConsumer, resource.WhereCredential),
		// With key-auth, it would be on while the group has any key.
		Filters: []Filter{earlyRemover()},
		CheckNew: func(config Config) resource.Problems {
			if resource.IsReference(config.GetFields()["password"].GetStringValue()) {
				return unresolved("password")
			}
			problems := checkAnonymous(config)
			for _, field := range []string{"username", "password"} {
				if strings.ContainsAny(config.GetFields()[field].GetStringValue(), ": \t\n\v\f\r") {
					problems = append(problems, difference(field, "has a colon or white space, with which APISIX never accepts the credential; here it works", "")...)
				}
			}
			return problems
		},
		Compile: func(out *Output, config Config) {
			var c basicAuthConfig
			config.decode(&c)
			out.authenticate(credentials{basic: &c, anonymous: c.Anonymous, challenge: challenge("Basic", c.Realm)})
		},
		Identify: func(out *Output, username string, config Config) {
			user, password := config.GetFields()["username"].GetStringValue(), config.GetFields()["password"].GetStringValue()
			for _, encoded := range basicSpellings(user + ":" + password) {
				out.credential(basicPrefix+"Basic "+encoded, username, "basic-auth.username")
			}
		},
	}
}

// basicSpellings returns the ways in which clients encode credentials. Envoy cannot decode base64 without a script,
// so each is a key of its own.
func basicSpellings(plain string) (all []string) {
	for _, end := range []string{"", "\n", "\r\n"} {
		padded := base64.StdEncoding.EncodeToString([]byte(plain + end))
		all = append(all, padded, strings.TrimRight(padded, "="))
	}
	return slices.Compact(all)
}

type basicAuthConfig struct {
	Anonymous string `json:"anonymous_consumer"`
	Realm     string `json:"realm"`
}
