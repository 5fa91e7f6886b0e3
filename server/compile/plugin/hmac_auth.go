package plugin

import (
	"slices"

	"github.com/musterhq/muster/extension/settings"
	"github.com/musterhq/muster/internal/pluginconfig"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

func hmacAuth() Plugin {
	return Plugin{
		Name: "hmac-auth",
		Text: `Requires a consumer's HMAC signature of the request. Other requests get 401.

The client sends Date, and Authorization: Signature
keyId="...",algorithm="hmac-sha256",headers="@request-target date",signature="...". It signs the key's id,
then "GET /path?query" or "name: value" for each word in headers, each followed by a newline.

The path may be signed decoded, as APISIX requires, unless it then has a ?, a control character or a percent-escape.
It may also be signed as it is sent. Envoy normalizes it first, and accepts its common spellings, such as %2F, %7E
and |, but not merged slashes, dot segments or escaped letters.

The consumer's name is sent upstream in X-Consumer-Username.` + needsAgent,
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
		Position: rewriteAt(90),
		Inspects: beforeRewrites,
		Phase:    Authentication,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"allowed_algorithms": {"type": "array", "minItems": 1, "default": ["hmac-sha1", "hmac-sha256", "hmac-sha512"], "items": {"type": "string", "enum": ["hmac-sha1", "hmac-sha256", "hmac-sha512"]}, "description": "The algorithms that clients may use."},
				"clock_skew": {"type": "integer", "default": 300, "minimum": 1, "description": "Allowed clock skew of the Date header, in seconds."},
				"signed_headers": {"type": "array", "default": ["date"], "items": {"type": "string", "minLength": 1, "maxLength": 50}, "description": "Headers that a signature must cover. Names are case-insensitive, unlike in APISIX."},
				"validate_request_body": {"type": "boolean", "default": false, "description": "Whether Digest must be SHA-256= and the body's hash in base64. That protects the body only if digest is signed."},
				"max_req_body_size": `+maxBodySchema+`,
				"hide_credentials": {"type": "boolean", "default": true, "description": "Whether the Authorization header is removed before the request goes upstream."},
				"realm": {"type": "string", "default": "hmac", "pattern": "`+realmPattern+`", "description": "The realm in the WWW-Authenticate header."},
				"anonymous_consumer": {"type": "string", "pattern": "^[A-Za-z0-9_-]+$", "description": "The consumer used for callers without a valid signature. While it does not exist, they get 401."}
			}
		}`).on(`{
			"type": "object",
			"properties": {
				"key_id": {"type": "string", "minLength": 1, "maxLength": 256, "x-secret": true, "description": "The key id, unique in the group."},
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
		Compile: func(out *Output, config Config) {
			guardCall("hmac-auth", "validate_request_body")(out, config)
			fields := config.withDefaults()
			anonymous, _ := fields["anonymous_consumer"].(string)
			delete(fields, "anonymous_consumer")
			delete(fields, "hide_credentials")
			closed := Delivered("hmac-auth", out.owner.String(), fields)
			if i := slices.IndexFunc(out.Parts, func(p Part) bool { return p.Name == closed.Name }); i >= 0 {
				out.Parts[i].Anonymous, out.Parts[i].Otherwise = anonymous, closed.Config
			}
		},
		Identify: func(out *Output, username string, config Config) {
			fields := config.GetFields()
			id := settings.HMACKeyID(fields["key_id"].GetStringValue())
			key := pluginconfig.Encode(settings.HMACKey{Consumer: username, Secret: fields["secret_key"].GetStringValue()})
			out.add(Part{Name: wire.CredentialSecrets + settings.HMACKeys + "/" + id, Unique: id, Field: "hmac-auth.key_id", Config: key})
		},
	}
}
