package plugin

import (
	"encoding/json"

	"github.com/musterhq/muster/extension/settings"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

func hmacAuth() Plugin {
	return Plugin{
		Name: "hmac-auth",
		Text: `Demands a consumer's signature of the request. Others are answered 401.

The client sends Date, and Authorization: Signature keyId="...",algorithm="hmac-sha256",headers="@request-target date",signature="...".
It signs the key's id, then "GET /path?query" or "name: value" for each word in headers, each with a newline at its end.
The path is the normalised one, without double slashes and needless escapes.

The consumer's name goes upstream in X-Consumer-Username. Restrictions and local limits of global rules come
earlier and do not know it.` + needsAgent,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      hmac-auth: {signed_headers: ["@request-target", date]}
    routes:
      - {name: orders, uris: [/orders/*]}
consumers:
  - username: alice
    credentials:
      - {name: main, type: hmac-auth, config: {key_id: alice-1, secret_key: a-long-random-text}}`,
		Phase: Authentication,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"allowed_algorithms": {"type": "array", "minItems": 1, "default": ["hmac-sha1", "hmac-sha256", "hmac-sha512"], "items": {"type": "string", "enum": ["hmac-sha1", "hmac-sha256", "hmac-sha512"]}, "description": "The algorithms that clients may use."},
				"clock_skew": {"type": "integer", "default": 300, "minimum": 1, "description": "Seconds by which Date may be off."},
				"signed_headers": {"type": "array", "default": ["date"], "items": {"type": "string", "minLength": 1, "maxLength": 50}, "description": "What a signature must cover."},
				"validate_request_body": {"type": "boolean", "default": false, "description": "Whether Digest must be SHA-256= and the body's hash in base64. That protects the body only if digest is signed."},
				"max_req_body_size": `+maxBodySchema+`,
				"hide_credentials": {"type": "boolean", "default": false, "description": "Whether the header Authorization is taken out of the request before it goes upstream."},
				"realm": {"type": "string", "default": "hmac", "pattern": "`+realmPattern+`", "description": "The realm that WWW-Authenticate names."},
				"anonymous_consumer": `+anonymousSchema+`
			}
		}`).on(`{
			"type": "object",
			"properties": {
				"key_id": {"type": "string", "minLength": 1, "maxLength": 256, "x-secret": true, "description": "The name of the key, unique in the group."},
				"secret_key": {"type": "string", "minLength": 1, "maxLength": 256, "x-secret": true, "description": "The key."}
			},
			"required": ["key_id", "secret_key"]
		}`, resource.WhereConsumer, resource.WhereCredential),
		CheckNew: func(config Config) resource.Problems {
			if resource.IsReference(config.GetFields()["secret_key"].GetStringValue()) {
				return unresolved("secret_key")
			}
			return nil
		},
		// This plugin decides where the filter stands: restrictions and limits need its consumer.
		Filters: []Filter{extensionFilter()},
		Compile: guardCall("hmac-auth", "validate_request_body"),
		Identify: func(out *Output, username string, config Config) {
			fields := config.GetFields()
			id := settings.HMACKeyID(fields["key_id"].GetStringValue())
			key, _ := json.Marshal(settings.HMACKey{Consumer: username, Secret: fields["secret_key"].GetStringValue()}) // strings always encode
			out.add(Part{Name: wire.CredentialSecrets + settings.HMACKeys + "/" + id, Unique: id, Field: "hmac-auth.key_id", Config: key})
		},
	}
}
