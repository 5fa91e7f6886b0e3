package upgrade

import (
	"strings"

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
		effect := "responds with 503, because its real-ip trusts no proxy"
		if r.GetGlobalRule() != nil {
			effect = "blocks the group's revisions, because its real-ip trusts no proxy"
		}
		found = append(found, omission{
			path: "plugins.real-ip.trusted_addresses", effect: effect,
			remedy: `Add trusted_addresses with the proxies' CIDR ranges, or trusted_addresses: [0.0.0.0/0, "::/0"] to let every client choose its address.`,
		})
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
