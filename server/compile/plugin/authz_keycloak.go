package plugin

import "github.com/musterhq/muster/resource"

func authzKeycloak() Plugin {
	return Plugin{
		Name: "authz-keycloak",
		Text: `Checks with Keycloak's authorization services whether the token in the Authorization header has the required permissions.

A request without a token gets 401, a denied one gets Keycloak's response, and all get 503 while Keycloak is unavailable.` + needsAgent,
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
		Position:    accessAt(110),
		Inspects:    always("request_method", "http_authorization"),
		Delivery:    commonDelivery,
		Environment: Environment{Needed: "discovery token_endpoint resource_registration_endpoint access_denied_redirect_uri", Related: "client_id client_secret ssl_ca"},
		Phase:       Authentication,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"discovery": {"type": "string", "description": "URL of the discovery document."},
				"token_endpoint": {"type": "string", "description": "URL of the token endpoint; overrides the discovery document."},
				"resource_registration_endpoint": {"type": "string", "description": "URL of the resource registration endpoint; overrides the discovery document."},
				"client_id": {"type": "string", "minLength": 1, "description": "The client that owns the resources."},
				"client_secret": {"type": "string", "minLength": 1, "x-secret": true, "description": "The client secret, for lazy_load_paths and the password grant."},
				"permissions": {"type": "array", "items": {"type": "string", "minLength": 1}, "description": "Permissions that Keycloak must all grant, each as resource or resource#scope,scope."},
				"lazy_load_paths": {"type": "boolean", "default": false, "description": "Whether to request the resources that match the request's path instead."},
				"http_method_as_scope": {"type": "boolean", "default": false, "description": "Whether the request's method is a scope of each permission."},
				"policy_enforcement_mode": {"type": "string", "default": "ENFORCING", "enum": ["ENFORCING", "PERMISSIVE"], "description": "Whether a request with no permission to check is rejected, or left to Keycloak."},
				"access_denied_redirect_uri": {"type": "string", "pattern": "^[!-~]+$", "description": "URL to redirect to with 307 instead of responding with 403."},
				"password_grant_token_generation_incoming_uri": {"type": "string", "minLength": 1, "x-secret": true, "description": "Path at which a form with username and password is exchanged for tokens. As in APISIX, the route's local limits do not count these requests."},
				"max_req_body_size": ` + maxBodySchema + `,
				"cache_ttl_seconds": {"type": "integer", "default": 86400, "minimum": 1, "description": "How long the discovery document is cached, in seconds."},
				"access_token_expires_in": {"type": "integer", "default": 300, "minimum": 1, "description": "Lifetime of the client's own token in seconds, unless Keycloak specifies one."},
				"access_token_expires_leeway": {"type": "integer", "default": 0, "minimum": 0, "description": "How many seconds before it expires the token is refreshed."},
				` + trustFields("Keycloak's") + `,
				"timeout": {"type": "integer", "default": 3000, "minimum": 1000, "maximum": 60000, "description": "Response timeout in milliseconds."},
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
		Compile: guardCall("authz-keycloak", "password_grant_token_generation_incoming_uri"),
	}
}
