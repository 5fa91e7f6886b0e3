package admin

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// fix is a security fix that the servers alone cannot deliver. Fixes that older gateways accept apply
// at every level and are not listed.
type fix struct {
	feature level.Feature
	// compiled is set if the fix is in the compiler's output, so that the group needs the level.
	// Otherwise it is in the embedded gateway, and each gateway needs it.
	compiled bool
	// script is set if the fix is also in a Lua script or a plugin, which Envoy gets from its relay or agent.
	script bool
	// field returns the affected field of an object, or "".
	field func(*musterv1.Resource) string
	// fault says what happens without the fix.
	fault string
}

// fleetOf lists the data planes and relays of a group.
type fleetOf func() ([]*musterv1.DataPlane, []*musterv1.Relay)

func fixes() []fix { return append(generalFixes(), addressFixes()...) }

func generalFixes() []fix {
	return []fix{{
		feature: level.ClientCAOnOpenConnections,
		field: func(r *musterv1.Resource) string {
			if r.GetSsl().GetClient() == nil {
				return ""
			}
			return "client.ca"
		},
		fault: "connections that were opened before this CA was set are served without a client certificate",
	}, {
		feature: level.RequiredClaims, script: true,
		field: requiredClaims,
		fault: "tokens are accepted without these claims, or with claims that are not numbers",
	}, {
		feature: level.SingleTokenParameter, script: true,
		field: func(r *musterv1.Resource) string { return pluginWith(r, "jwt-auth", "") },
		fault: "if a client repeats the token's query parameter, the upstream gets a token that was not verified",
	}, {
		feature: level.PrivateCacheEntries, script: true,
		field: func(r *musterv1.Resource) string { return pluginWith(r, "proxy-cache", "") },
		fault: "one caller can get a response or a response-rewrite header that was made for another",
	}, {
		feature: level.JoinedHeaders, script: true, field: headerCondition,
		fault: "a client that repeats a header matches a condition by any of its lines",
	}, {
		feature: level.VerifiedAddresses, field: verifiedByHost,
		fault: "if a client sends an IP address as the Host, any certificate from a trusted CA is accepted from the node",
	}, {
		feature: level.VerifiedProviders, compiled: true, field: unverifiedProvider,
		fault: "the identity provider's certificate is not verified; from " + level.VerifiedProviders.String() + " it is, unless ssl_verify is false",
	}, {
		feature: level.StrictBearer, compiled: true,
		field: func(r *musterv1.Resource) string { return pluginWith(r, "openid-connect", "bearer_only") },
		fault: "a client with a valid token can send the upstream another one, which is not verified, in Authorization",
	}, {
		feature: level.RefusedPlainHTTP, compiled: true,
		field: func(r *musterv1.Resource) string {
			if !level.RefusesPlainHTTP(r.GetSsl()) {
				return ""
			}
			return "client"
		},
		fault: "its hosts are served over plain HTTP without a client certificate, unless their routes have client-cert-auth or only listeners with TLS; from " +
			level.RefusedPlainHTTP.String() + " such requests get 403, unless you set client.allow_plain_http first",
	}}
}

// verifiedByHost returns the field tls.verify of an upstream whose certificate must match the client's Host.
func verifiedByHost(r *musterv1.Resource) string {
	byHost := func(u *musterv1.Upstream) bool {
		tls := u.GetTls()
		return tls.GetVerify() && tls.GetSni() == "" && len(tls.GetSubjectAltNames()) == 0 && cmp.Or(u.GetPassHost(), "pass") == "pass"
	}
	switch {
	case byHost(r.GetUpstream()):
		return "tls.verify"
	case byHost(r.GetRoute().GetUpstream()), byHost(r.GetService().GetUpstream()):
		return "upstream.tls.verify"
	}
	if i := slices.IndexFunc(r.GetService().GetUpstreams(), byHost); i >= 0 {
		return fmt.Sprintf("upstreams[%d].tls.verify", i)
	}
	return ""
}

// headerCondition returns the field with a route's vars, or a plugin's filter, that read a header.
func headerCondition(r *musterv1.Resource) string {
	var reads func(*structpb.ListValue) bool
	reads = func(list *structpb.ListValue) bool {
		values := list.GetValues()
		return (len(values) > 0 && strings.HasPrefix(values[0].GetStringValue(), "http_")) ||
			slices.ContainsFunc(values, func(v *structpb.Value) bool { return reads(v.GetListValue()) })
	}
	if reads(r.GetRoute().GetVars()) {
		return "vars"
	}
	for _, plugins := range [...]map[string]*structpb.Struct{r.GetRoute().GetPlugins(), r.GetService().GetPlugins(), r.GetPluginConfig().GetPlugins()} {
		for _, name := range slices.Sorted(maps.Keys(plugins)) {
			if reads(plugins[name].GetFields()["_meta"].GetStructValue().GetFields()["filter"].GetListValue()) {
				return "plugins." + name + "._meta.filter"
			}
		}
	}
	return ""
}

// requiredClaims returns the field claims_to_verify of an object's jwt-auth, also within multi-auth.
func requiredClaims(r *musterv1.Resource) string {
	requires := func(jwt *structpb.Struct) bool {
		return len(jwt.GetFields()["claims_to_verify"].GetListValue().GetValues()) > 0
	}
	for _, plugins := range [...]map[string]*structpb.Struct{r.GetRoute().GetPlugins(), r.GetService().GetPlugins(), r.GetPluginConfig().GetPlugins()} {
		if requires(plugins["jwt-auth"]) {
			return "plugins.jwt-auth.claims_to_verify"
		}
		for i, one := range plugins["multi-auth"].GetFields()["auth_plugins"].GetListValue().GetValues() {
			if requires(one.GetStructValue().GetFields()["jwt-auth"].GetStructValue()) {
				return fmt.Sprintf("plugins.multi-auth.auth_plugins[%d].jwt-auth.claims_to_verify", i)
			}
		}
	}
	return ""
}

// missingAt returns who lacks the fix and what to do; both are empty if nobody does.
func (f fix) missingAt(g *state.Group, fleet fleetOf) (who, hint string) {
	if !f.compiled {
		planes, relays := fleet()
		if !f.script {
			relays = nil
		}
		if older := olderThan(f.feature.Level(), planes, relays); older != "" {
			return older, "upgrade them"
		}
	} else if l := g.View().Level(); !l.Has(f.feature) {
		return fmt.Sprintf("group %s (level %s)", g.ID(), l), fmt.Sprintf("raise the group to %s", f.feature)
	}
	return "", ""
}

// fixWarnings warns at each field of the changes that a fix does not reach. It calls fleet only if
// a change has such a field.
func fixWarnings(all []fix, g *state.Group, changes []*musterv1.Change, fleet fleetOf) (warnings []*musterv1.Warning) {
	for _, f := range all {
		first := slices.IndexFunc(changes, func(c *musterv1.Change) bool { return f.field(c.GetPut()) != "" })
		if first < 0 {
			continue
		}
		who, hint := f.missingAt(g, fleet)
		for i := first; who != "" && i < len(changes); i++ {
			if put := changes[i].GetPut(); f.field(put) != "" {
				warnings = append(warnings, &musterv1.Warning{
					Field: putPath(i, resource.KeyOf(put)) + "." + f.field(put), Hint: hint,
					Message: fmt.Sprintf("a security fix does not reach %s: %s", who, f.fault),
				})
			}
		}
	}
	return warnings
}

// missingFixes returns a line for each fix that some of the group's objects need and do not get.
func missingFixes(all []fix, g *state.Group, fleet fleetOf) (lines []string) {
	for _, f := range all {
		who, hint := f.missingAt(g, fleet)
		if who == "" {
			continue
		}
		var objects []string
		for e := range g.View().Entries() {
			if field := f.field(e.Resource); field != "" {
				objects = append(objects, e.Key.String()+" "+field)
			}
		}
		if len(objects) > 0 {
			lines = append(lines, fmt.Sprintf("A security fix for %s does not reach %s: %s. To get it, %s.", some(objects), who, f.fault, hint))
		}
	}
	return lines
}
