package upgrade

import (
	"strings"

	"github.com/musterhq/muster/internal/openid"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// unlistedProxies finds the settings and the real-ip that believed every peer.
func unlistedProxies(r *musterv1.Resource) (found []omission) {
	if s := r.GetSettings(); s.GetProxyProtocol() && len(s.GetProxyProtocolAddresses()) == 0 {
		found = append(found, omission{
			path:   "proxy_protocol_addresses",
			effect: "closes the connections of all peers but those in trusted_proxies",
			remedy: "List every load balancer in trusted_proxies.addresses, and accept the change. After the upgrade, proxy_protocol_addresses can list them instead.",
		})
	}
	for name, config := range pluginsOf(r) {
		if name != "real-ip" || config.GetFields()["trusted_addresses"] != nil {
			continue
		}
		found = append(found, omission{
			path: "plugins.real-ip.trusted_addresses", effect: invalidBecause(r, "its real-ip trusts no proxy"),
			remedy: `Add trusted_addresses with the proxies' CIDR ranges, or trusted_addresses: [0.0.0.0/0, "::/0"] to let every client choose its address.`,
		})
	}
	return found
}

// invalidBecause is the effect of a guard that can no longer be compiled.
func invalidBecause(r *musterv1.Resource, cause string) string {
	if r.GetGlobalRule() != nil {
		return "blocks the group's revisions, because " + cause
	}
	return "responds with 503, because " + cause
}

// uncheckedTokens finds the openid-connect that accepted revoked bearer tokens, or those of other applications.
func uncheckedTokens(r *musterv1.Resource) (found []omission) {
	for name, config := range pluginsOf(r) {
		fields := config.GetFields()
		if name != openid.Plugin || !fields["bearer_only"].GetBoolValue() {
			continue
		}
		hasClient := fields["client_id"].GetStringValue() != ""
		if fields["introspect"] == nil && openid.Introspects(fields) {
			effect := "admits only tokens that the provider confirms by introspection, for which Envoy needs an agent"
			if !hasClient || fields["client_secret"].GetStringValue() == "" {
				effect = invalidBecause(r, "its openid-connect cannot introspect tokens without client_id and client_secret")
			}
			found = append(found, omission{
				path: "plugins.openid-connect.introspect", effect: effect,
				remedy: "Add introspect: true, with client_id and client_secret, or use_jwks: true to accept a revoked token until it expires.",
			})
		}
		if openid.AudienceMatch(fields) == nil {
			effect := "admits only tokens that have its client_id as an audience"
			if !hasClient {
				effect = invalidBecause(r, "its openid-connect has no client_id to compare with a token's audiences")
			}
			found = append(found, omission{
				path: "plugins.openid-connect.claim_validator.audience.match_with_client_id", effect: effect,
				remedy: "Add claim_validator: {audience: {match_with_client_id: true}}, with the tokens' audience as client_id, or false to accept tokens of other applications.",
			})
		}
	}
	return found
}

// severalPermissions finds the authz-keycloak that may ask for more than one resource or scope. Any one of them used to suffice.
func severalPermissions(r *musterv1.Resource) (found []omission) {
	for name, config := range pluginsOf(r) {
		fields := config.GetFields()
		permissions := fields["permissions"].GetListValue().GetValues()
		several := len(permissions) > 1 || fields["lazy_load_paths"].GetBoolValue()
		if len(permissions) == 1 {
			_, scopes, scoped := strings.Cut(permissions[0].GetStringValue(), "#")
			several = several || strings.Contains(scopes, ",") || (scoped && fields["http_method_as_scope"].GetBoolValue())
		}
		if name == "authz-keycloak" && several {
			found = append(found, omission{
				path: "plugins.authz-keycloak", reason: "can ask for several resources or scopes",
				effect: "admits only tokens with all the permissions that it asks Keycloak for",
				remedy: "Grant the callers all of them, or ask for one; then accept the change.",
			})
		}
	}
	return found
}
