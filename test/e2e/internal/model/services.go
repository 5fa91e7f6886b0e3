package model

import (
	"net/http"
	"strings"
)

// ProviderToken is the placeholder for a valid token of the identity provider.
const ProviderToken = "$jwt(sub=ann aud=shop exp=3600)"

// Policy is the decision of the service that forward-auth and opa ask. It depends on all that a data
// plane tells the service. role is the X-Role header of its response, "" for none.
func Policy(token, method, path, client string) (role string, allowed bool) {
	switch {
	case method == http.MethodDelete || strings.HasPrefix(path, "/v1/users/7") || client == "192.0.2.66":
		return "", false
	case token == "admin" || token == "guest":
		return token, true
	}
	return "", token == "no-role"
}

// KeycloakGrants is the decision of the service that authz-keycloak asks.
func KeycloakGrants(authorization string) bool {
	return authorization != "" && !strings.Contains(authorization, "denied")
}
