package plugin

import (
	"encoding/base64"

	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/resource"
)

// basicAuth keeps users and passwords in the shards of key-auth, as the header Authorization has
// them.
func basicAuth() Plugin {
	return Plugin{
		Name: "basic-auth",
		Text: `Requires a consumer's username and password, by HTTP basic authentication. Other requests get 401 with the
body "Client authentication failed." From feature ` + level.AnyCaseBasic.String() + ` on, the word Basic may be in any case.

The consumer's name, which may differ from the username, is sent upstream in X-Consumer-Username.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      basic-auth: {hide_credentials: true}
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
				"hide_credentials": {"type": "boolean", "default": false, "description": "Whether the Authorization header is removed before the request goes upstream."},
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
		CheckNew: func(config Config) resource.Problems {
			if resource.IsReference(config.GetFields()["password"].GetStringValue()) {
				return unresolved("password")
			}
			return checkAnonymous(config)
		},
		Compile: func(out *Output, config Config) {
			var c basicAuthConfig
			config.decode(&c)
			out.authenticate(credentials{basic: &c, anonymous: c.Anonymous, challenge: challenge("Basic", c.Realm)})
		},
		Identify: func(out *Output, username string, config Config) {
			user, password := config.GetFields()["username"].GetStringValue(), config.GetFields()["password"].GetStringValue()
			out.credential(basicPrefix+"Basic "+base64.StdEncoding.EncodeToString([]byte(user+":"+password)), username, "basic-auth.username")
		},
	}
}

type basicAuthConfig struct {
	HideCredentials bool   `json:"hide_credentials"`
	Anonymous       string `json:"anonymous_consumer"`
	Realm           string `json:"realm"`
}
