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
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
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
	var demands []demand
	var origins []resource.Key
	for _, id := range slices.Sorted(maps.Keys(demanding)) {
		d := demand{id: id}
		for _, name := range demanding[id] {
			others := othersBelow(name, owners)
			rule := hostsExcept(name, others)
			m.planMessage(owners[name], rule)
			if d.hosts = append(d.hosts, rule); len(others) > 0 {
				d.withExceptions = append(d.withExceptions, rule)
			} else {
				d.names = append(d.names, name)
			}
			origins = append(origins, owners[name])
		}
		demands = append(demands, d)
	}
	config := &rbacv3.RBAC{}
	if len(demands) > 0 {
		config.Rules = &rbacconfigv3.RBAC{Action: rbacconfigv3.RBAC_DENY, Policies: demandPolicies(demands)}
	}
	return Resource{
		Key:     Key{wire.ExtensionConfigType, ClientCertificates},
		Body:    marshal(&corev3.TypedExtensionConfig{Name: ClientCertificates, TypedConfig: packed(config)}),
		Origins: slices.Compact(origins),
	}
}

// demand has the hosts that only connections of one ssl may request.
type demand struct {
	id    string
	hosts []*rbacconfigv3.Permission
	// The same hosts: the wildcards that have names of other ssls below them, and the other names.
	withExceptions []*rbacconfigv3.Permission
	names          []string
}

func (d demand) otherConnections() *rbacconfigv3.Principal {
	return notInState(FilterChainKey, exactly(sslSecret(d.id)))
}

// demandPolicies returns the policies that refuse the hosts of each demand on other connections. Every request is compared with
// the permissions of all policies. So many demands share a policy, whose principals are evaluated only for its hosts.
func demandPolicies(demands []demand) map[string]*rbacconfigv3.Policy {
	policies := map[string]*rbacconfigv3.Policy{}
	if len(demands) <= namesPerRegex {
		for _, d := range demands {
			policies[sslSecret(d.id)] = &rbacconfigv3.Policy{Permissions: d.hosts, Principals: []*rbacconfigv3.Principal{d.otherConnections()}}
		}
		return policies
	}
	for some := range slices.Chunk(demands, namesPerRegex) {
		policy := &rbacconfigv3.Policy{}
		var names []string
		for _, d := range some {
			names = append(names, d.names...)
			policy.Permissions = append(policy.Permissions, d.withExceptions...)
			policy.Principals = append(policy.Principals, allIDs(asPrincipal(anyRule(d.hosts)), d.otherConnections()))
		}
		policy.Permissions = append(policy.Permissions, hostsLike(names)...)
		policies[sslSecret(some[0].id+"..."+some[len(some)-1].id)] = policy
	}
	return policies
}

// asPrincipal converts a rule on headers.
func asPrincipal(rule *rbacconfigv3.Permission) *rbacconfigv3.Principal {
	each := func(set *rbacconfigv3.Permission_Set) (ids []*rbacconfigv3.Principal) {
		for _, r := range set.GetRules() {
			ids = append(ids, asPrincipal(r))
		}
		return ids
	}
	switch {
	case rule.GetAndRules() != nil:
		return allIDs(each(rule.GetAndRules())...)
	case rule.GetOrRules() != nil:
		return &rbacconfigv3.Principal{Identifier: &rbacconfigv3.Principal_OrIds{OrIds: &rbacconfigv3.Principal_Set{Ids: each(rule.GetOrRules())}}}
	case rule.GetNotRule() != nil:
		return &rbacconfigv3.Principal{Identifier: &rbacconfigv3.Principal_NotId{NotId: asPrincipal(rule.GetNotRule())}}
	}
	return &rbacconfigv3.Principal{Identifier: &rbacconfigv3.Principal_Header{Header: rule.GetHeader()}}
}

func allIDs(ids ...*rbacconfigv3.Principal) *rbacconfigv3.Principal {
	return &rbacconfigv3.Principal{Identifier: &rbacconfigv3.Principal_AndIds{AndIds: &rbacconfigv3.Principal_Set{Ids: ids}}}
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

// ClientCertificatesForEnvoy returns the extension config ClientCertificates for Envoys, and whether
// it differs from body.
//
// Filter chains of release 0.1 have the name of their ssl even if they demand no certificate.
// While Envoy drains them, the name does not prove that the client presented one, so the rules must
// check that too. Embedded gateways have no such chains.
func ClientCertificatesForEnvoy(body []byte) ([]byte, bool) {
	extension, config := &corev3.TypedExtensionConfig{}, &rbacv3.RBAC{}
	if proto.Unmarshal(body, extension) != nil || extension.GetTypedConfig().UnmarshalTo(config) != nil ||
		len(config.GetRules().GetPolicies()) == 0 {
		return body, false
	}
	notEmpty := &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_SafeRegex{SafeRegex: &matcherv3.RegexMatcher{Regex: ".+"}}}
	trusted := &rbacconfigv3.Principal{Identifier: &rbacconfigv3.Principal_OrIds{OrIds: &rbacconfigv3.Principal_Set{Ids: []*rbacconfigv3.Principal{
		{Identifier: &rbacconfigv3.Principal_FilterState{FilterState: &matcherv3.FilterStateMatcher{
			Key: plugin.PortKey, Matcher: &matcherv3.FilterStateMatcher_StringMatch{StringMatch: notEmpty},
		}}},
		{Identifier: &rbacconfigv3.Principal_Authenticated_{Authenticated: &rbacconfigv3.Principal_Authenticated{PrincipalName: notEmpty}}},
	}}}}
	for _, policy := range config.Rules.Policies {
		policy.Principals = append(policy.Principals, &rbacconfigv3.Principal{Identifier: &rbacconfigv3.Principal_NotId{NotId: trusted}})
	}
	extension.TypedConfig = packed(config)
	return marshal(extension), true
}
