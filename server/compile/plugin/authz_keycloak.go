package plugin

import "github.com/musterhq/muster/resource"

func authzKeycloak() Plugin {
	return Plugin{
		Name: "authz-keycloak",
		Text: `Asks Keycloak's authorization services whether the token in the header Authorization has permissions.

A request without a token is answered 401, a refused one as Keycloak answers, and all 503 while Keycloak does not.` + needsAgent,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      authz-keycloak:
        discovery: https://id.example.com/realms/shop/.well-known/uma2-configuration
        client_id: shop
        permissions: ["orders#view"]
    routes:
      - {name: orders, uris: [/orders/*]}`,
		Phase: Authentication,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"discovery": {"type": "string", "description": "The URL of the document that names the endpoints."},
				"token_endpoint": {"type": "string", "description": "The URL that decides, in place of the document's."},
				"resource_registration_endpoint": {"type": "string", "description": "The URL that finds resources, in place of the document's."},
				"client_id": {"type": "string", "minLength": 1, "description": "The client that has the resources."},
				"client_secret": {"type": "string", "minLength": 1, "x-secret": true, "description": "Its secret, for lazy_load_paths and for passwords."},
				"permissions": {"type": "array", "items": {"type": "string", "minLength": 1}, "description": "What Keycloak is asked for, each as resource or resource#scope."},
				"lazy_load_paths": {"type": "boolean", "default": false, "description": "Whether it is asked for the resources of the request's path instead."},
				"http_method_as_scope": {"type": "boolean", "default": false, "description": "Whether the request's method is a scope of each permission."},
				"policy_enforcement_mode": {"type": "string", "default": "ENFORCING", "enum": ["ENFORCING", "PERMISSIVE"], "description": "Whether a request is refused if there is no permission to ask for, or Keycloak decides."},
				"access_denied_redirect_uri": {"type": "string", "pattern": "^[!-~]+$", "description": "Where a 307 leads in place of a 403."},
				"password_grant_token_generation_incoming_uri": {"type": "string", "minLength": 1, "x-secret": true, "description": "A path at which a form with username and password is answered with tokens. The route can have no restrictions then, and its local limits do not count these requests."},
				"max_req_body_size": ` + maxBodySchema + `,
				"cache_ttl_seconds": {"type": "integer", "default": 86400, "minimum": 1, "description": "Seconds for which the document is kept."},
				"access_token_expires_in": {"type": "integer", "default": 300, "minimum": 1, "description": "Seconds for which the client's own token is good, unless Keycloak says it."},
				"access_token_expires_leeway": {"type": "integer", "default": 0, "minimum": 0, "description": "Seconds before that at which another is fetched."},
				"ssl_verify": {"type": "boolean", "default": true, "description": "Whether Keycloak's certificate is verified."},
				"timeout": {"type": "integer", "default": 3000, "minimum": 1000, "maximum": 60000, "description": "Milliseconds to wait for an answer."},
				` + unused(`grant_type keepalive keepalive_pool keepalive_timeout refresh_token_expires_in refresh_token_expires_leeway`) + `
			},
			"required": ["client_id"]
		}`),
		Check: func(config Config) resource.Problems {
			problems := checkURLs(config, "https://id.example.com/realms/shop/...", "discovery", "token_endpoint", "resource_registration_endpoint")
			fields := config.GetFields()
			if fields["discovery"] == nil && (fields["token_endpoint"] == nil || fields["lazy_load_paths"].GetBoolValue() && fields["resource_registration_endpoint"] == nil) {
				problems = append(problems, problemAt("discovery", resource.CodeRequired, "is required", "or set token_endpoint, and for lazy_load_paths resource_registration_endpoint")...)
			}
			return problems
		},
		Compile: func(out *Output, config Config) {
			const passwords = "password_grant_token_generation_incoming_uri"
			if config.GetFields()[passwords] != nil && out.restricted {
				out.conflict = problemAt(passwords, resource.CodeConflict, "would be answered before the route's restrictions", "move them into a global rule")
				return
			}
			guardCall("authz-keycloak", passwords)(out, config)
		},
	}
}
