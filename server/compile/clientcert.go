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
			rules = append(rules, hostsExcept(name, othersBelow(name, owners)))
			m.planMessage(owners[name], rules[len(rules)-1])
			origins = append(origins, owners[name])
		}
		config.Rules.Policies[sslSecret(id)] = &rbacconfigv3.Policy{
			Permissions: rules,
			Principals:  []*rbacconfigv3.Principal{notInState(FilterChainKey, exactly(sslSecret(id)))},
		}
	}
	return Resource{
		Key:     Key{wire.ExtensionConfigType, ClientCertificates},
		Body:    marshal(&corev3.TypedExtensionConfig{Name: ClientCertificates, TypedConfig: packed(config)}),
		Origins: slices.Compact(origins),
	}
}

// othersBelow returns the more specific names that other certificate objects have below a server name.
func othersBelow(name string, owners map[string]resource.Key) (others []string) {
	if suffix, wildcard := strings.CutPrefix(name, "*"); wildcard {
		for other, owner := range owners {
			if strings.HasSuffix(other, suffix) && owner != owners[name] {
				others = append(others, other)
			}
		}
	}
	slices.Sort(others)
	return others
}

func headerRule(name string, match *matcherv3.StringMatcher) *rbacconfigv3.Permission {
	return &rbacconfigv3.Permission{Rule: &rbacconfigv3.Permission_Header{Header: &routev3.HeaderMatcher{
		Name: name, HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: match},
	}}}
}

func anyRule(rules []*rbacconfigv3.Permission) *rbacconfigv3.Permission {
	return &rbacconfigv3.Permission{Rule: &rbacconfigv3.Permission_OrRules{OrRules: &rbacconfigv3.Permission_Set{Rules: rules}}}
}

func allRules(rules ...*rbacconfigv3.Permission) *rbacconfigv3.Permission {
	return &rbacconfigv3.Permission{Rule: &rbacconfigv3.Permission_AndRules{AndRules: &rbacconfigv3.Permission_Set{Rules: rules}}}
}

func notRule(rule *rbacconfigv3.Permission) *rbacconfigv3.Permission {
	return &rbacconfigv3.Permission{Rule: &rbacconfigv3.Permission_NotRule{NotRule: rule}}
}

// notInState matches the connections whose filter state has no such value.
func notInState(key string, value *matcherv3.StringMatcher) *rbacconfigv3.Principal {
	return &rbacconfigv3.Principal{Identifier: &rbacconfigv3.Principal_NotId{NotId: &rbacconfigv3.Principal{
		Identifier: &rbacconfigv3.Principal_FilterState{FilterState: &matcherv3.FilterStateMatcher{
			Key: key, Matcher: &matcherv3.FilterStateMatcher_StringMatch{StringMatch: value},
		}},
	}}}
}
