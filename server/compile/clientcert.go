package compile

import (
	"maps"
	"slices"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	rbacconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// misdirected answers 421 for what the filter refuses. Browsers share HTTP/2 connections
// among hosts; upon 421 they open one for this host.
func misdirected() *hcmv3.ResponseMapper {
	return &hcmv3.ResponseMapper{
		Filter:     detailed("response.code_details.startsWith('rbac_access_denied_matched_policy[" + sslSecret("") + "')"),
		StatusCode: wrapperspb.UInt32(421),
		Body:       inline("this host needs a connection of its own, with a client certificate"),
	}
}

const clientCertificatesType = "type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC"

// clientCertificates configures the filter of that name. A request may name another host than
// the handshake did. If the request's host demands client certificates, the handshake must
// have been with the same certificate object.
func clientCertificates(owners map[string]resource.Key, demanding map[string][]string, m *meter) Resource {
	config := &rbacv3.RBAC{}
	var origins []resource.Key
	for _, id := range slices.Sorted(maps.Keys(demanding)) {
		if config.Rules == nil {
			config.Rules = &rbacconfigv3.RBAC{Action: rbacconfigv3.RBAC_DENY, Policies: map[string]*rbacconfigv3.Policy{}}
		}
		var rules []*rbacconfigv3.Permission
		for _, name := range demanding[id] {
			rules = append(rules, hostIn(name, owners))
			m.planMessage(owners[name], rules[len(rules)-1])
			origins = append(origins, owners[name])
		}
		config.Rules.Policies[sslSecret(id)] = &rbacconfigv3.Policy{
			Permissions: rules,
			Principals: []*rbacconfigv3.Principal{{Identifier: &rbacconfigv3.Principal_NotId{NotId: &rbacconfigv3.Principal{
				Identifier: &rbacconfigv3.Principal_FilterState{FilterState: &matcherv3.FilterStateMatcher{
					Key: FilterChainKey, Matcher: &matcherv3.FilterStateMatcher_StringMatch{StringMatch: exactly(sslSecret(id))},
				}},
			}}}},
		}
	}
	return Resource{
		Key:     Key{wire.ExtensionConfigType, ClientCertificates},
		Body:    marshal(&corev3.TypedExtensionConfig{Name: ClientCertificates, TypedConfig: packed(config)}),
		Origins: slices.Compact(origins),
	}
}

// hostIn matches requests for the hosts of a server name, except those of a more specific
// name of another certificate object.
func hostIn(name string, owners map[string]resource.Key) *rbacconfigv3.Permission {
	in := &rbacconfigv3.Permission{Rule: &rbacconfigv3.Permission_Header{Header: &routev3.HeaderMatcher{
		Name: ":authority", HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: hostOf(name)},
	}}}
	suffix, wildcard := strings.CutPrefix(name, "*")
	if !wildcard {
		return in
	}
	var others []*rbacconfigv3.Permission
	for _, other := range slices.Sorted(maps.Keys(owners)) {
		if other != name && strings.HasSuffix(other, suffix) && owners[other] != owners[name] {
			others = append(others, hostIn(other, nil))
		}
	}
	if len(others) == 0 {
		return in
	}
	not := &rbacconfigv3.Permission{Rule: &rbacconfigv3.Permission_NotRule{NotRule: &rbacconfigv3.Permission{
		Rule: &rbacconfigv3.Permission_OrRules{OrRules: &rbacconfigv3.Permission_Set{Rules: others}},
	}}}
	return &rbacconfigv3.Permission{Rule: &rbacconfigv3.Permission_AndRules{AndRules: &rbacconfigv3.Permission_Set{
		Rules: []*rbacconfigv3.Permission{in, not},
	}}}
}
