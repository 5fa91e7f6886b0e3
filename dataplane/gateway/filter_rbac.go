package gateway

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"

	rbacconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/wire"
)

var rbacType = filterType{
	config: (*rbacv3.RBAC)(nil), perRoute: (*rbacv3.RBACPerRoute)(nil),
	fields: `
envoy.extensions.filters.http.rbac.v3.RBAC: rules shadow_matcher shadow_rules_stat_prefix
envoy.extensions.filters.http.rbac.v3.RBACPerRoute: rbac
envoy.config.rbac.v3.RBAC: action policies
envoy.config.rbac.v3.Action: name action
envoy.config.rbac.v3.Policy: permissions principals
envoy.config.rbac.v3.Permission: any and_rules or_rules not_rule header metadata sourced_metadata
envoy.config.rbac.v3.SourcedMetadata: metadata_matcher metadata_source
envoy.config.rbac.v3.Permission.Set: rules
envoy.config.rbac.v3.Principal: any and_ids or_ids not_id remote_ip direct_remote_ip filter_state header
envoy.config.rbac.v3.Principal.Set: ids
`,
	newFilter: func(_ *Gateway, m proto.Message, _ httpFilter) (httpFilter, error) {
		rules, err := newRBACRules(m.(*rbacv3.RBAC).GetRules())
		if err != nil {
			return nil, err
		}
		shadow, err := newRBACShadow(m.(*rbacv3.RBAC))
		return &rbacFilter{rules: rules, shadow: shadow}, err
	},
	newOverride: func(m proto.Message) (any, error) {
		return newRBACRules(m.(*rbacv3.RBACPerRoute).GetRbac().GetRules())
	},
}

// rbacFilter admits or denies requests by the rules of the route, or its own.
type rbacFilter struct {
	rules  *rbacRules
	shadow *rbacShadow // nil without shadow rules
}

// rbacRules are compiled RBAC rules; nil admits everything.
type rbacRules struct {
	allow    bool // matching requests are admitted; otherwise they are denied
	policies []rbacPolicy
}

type rbacPolicy struct {
	name                    string
	permissions, principals []condition
}

// condition is a predicate on a request.
type condition func(x *exchange) bool

func newRBACRules(m *rbacconfigv3.RBAC) (*rbacRules, error) {
	if m == nil {
		return nil, nil
	}
	r := &rbacRules{}
	switch m.GetAction() {
	case rbacconfigv3.RBAC_ALLOW:
		r.allow = true
	case rbacconfigv3.RBAC_DENY:
	default:
		return nil, fmt.Errorf("rbac: action %s is not supported", m.GetAction())
	}
	for _, name := range slices.Sorted(maps.Keys(m.GetPolicies())) { // as Envoy tries them
		policy, err := newRBACPolicy(m.GetPolicies()[name])
		if err != nil {
			return nil, fmt.Errorf("rbac policy %q: %w", name, err)
		}
		policy.name = name
		r.policies = append(r.policies, policy)
	}
	return r, nil
}

func newRBACPolicy(p *rbacconfigv3.Policy) (out rbacPolicy, err error) {
	if out.permissions, err = conditions(p.GetPermissions(), newPermission); err != nil {
		return out, err
	}
	out.principals, err = conditions(p.GetPrincipals(), newPrincipal)
	return out, err
}

func conditions[T any](list []T, compile func(T) (condition, error)) ([]condition, error) {
	var out []condition
	for _, m := range list {
		c, err := compile(m)
		if err != nil {
			return nil, err
		}
		out = append(out, c)
	}
	return out, nil
}

var errRBACRule = errors.New("rule is not supported")

func newPermission(m *rbacconfigv3.Permission) (condition, error) {
	switch rule := m.GetRule().(type) {
	case *rbacconfigv3.Permission_Any:
		return always, nil
	case *rbacconfigv3.Permission_AndRules:
		list, err := conditions(rule.AndRules.GetRules(), newPermission)
		return allOf(list), err
	case *rbacconfigv3.Permission_OrRules:
		list, err := conditions(rule.OrRules.GetRules(), newPermission)
		return anyOf(list), err
	case *rbacconfigv3.Permission_NotRule:
		inner, err := newPermission(rule.NotRule)
		return not(inner), err
	case *rbacconfigv3.Permission_Header:
		match, err := newHeaderMatch(rule.Header)
		match.eachLine = true
		return match.matches, err
	case *rbacconfigv3.Permission_Metadata:
		//lint:ignore SA1019 Envoy 1.37 knows no other matcher of metadata
		return newMetadataMatch(rule.Metadata, rbacconfigv3.MetadataSource_DYNAMIC)
	case *rbacconfigv3.Permission_SourcedMetadata:
		return newMetadataMatch(rule.SourcedMetadata.GetMetadataMatcher(), rule.SourcedMetadata.GetMetadataSource())
	}
	return nil, fmt.Errorf("permission %T: %w", m.GetRule(), errRBACRule)
}

// newMetadataMatch compiles a matcher of what an RBAC filter has noted, or of the route's metadata.
func newMetadataMatch(m *matcherv3.MetadataMatcher, source rbacconfigv3.MetadataSource) (condition, error) {
	if len(m.GetPath()) != 1 || m.GetValue().GetStringMatch() == nil {
		return nil, fmt.Errorf("metadata: %w", errRBACRule)
	}
	match, err := newStringMatch(m.GetValue().GetStringMatch())
	filter, key := m.GetFilter(), m.GetPath()[0].GetKey()
	if source == rbacconfigv3.MetadataSource_ROUTE {
		return func(x *exchange) bool {
			if x.route == nil {
				return false
			}
			value := x.route.metadata[filter].GetFields()[key]
			return value != nil && match(value.GetStringValue())
		}, err
	}
	at := filter + "/" + key
	return func(x *exchange) bool {
		text, ok := x.metadata[at]
		return ok && match(text)
	}, err
}

func newPrincipal(m *rbacconfigv3.Principal) (condition, error) {
	switch id := m.GetIdentifier().(type) {
	case *rbacconfigv3.Principal_Any:
		return always, nil
	case *rbacconfigv3.Principal_AndIds:
		list, err := conditions(id.AndIds.GetIds(), newPrincipal)
		return allOf(list), err
	case *rbacconfigv3.Principal_OrIds:
		list, err := conditions(id.OrIds.GetIds(), newPrincipal)
		return anyOf(list), err
	case *rbacconfigv3.Principal_NotId:
		inner, err := newPrincipal(id.NotId)
		return not(inner), err
	case *rbacconfigv3.Principal_RemoteIp:
		prefix, err := newPrefix(id.RemoteIp)
		return func(x *exchange) bool { return prefix.Contains(x.client) }, err
	case *rbacconfigv3.Principal_DirectRemoteIp:
		prefix, err := newPrefix(id.DirectRemoteIp)
		return func(x *exchange) bool { return prefix.Contains(x.peer.Addr()) }, err
	case *rbacconfigv3.Principal_Header:
		return newPermission(&rbacconfigv3.Permission{Rule: &rbacconfigv3.Permission_Header{Header: id.Header}})
	case *rbacconfigv3.Principal_FilterState:
		return newStateMatch(id.FilterState)
	}
	return nil, fmt.Errorf("principal %T: %w", m.GetIdentifier(), errRBACRule)
}

// newStateMatch compiles a matcher of a string in the connection's filter state, or of the client's
// address as the plugin real-ip says it.
func newStateMatch(m *matcherv3.FilterStateMatcher) (condition, error) {
	if m.GetKey() == wire.RealClient {
		ranges, err := newPrefixes(m.GetAddressMatch().GetRanges())
		return func(x *exchange) bool { return anyContains(ranges, x.real) }, err
	}
	if m.GetStringMatch() == nil {
		return nil, fmt.Errorf("filter_state %q: only string_match is supported here", m.GetKey())
	}
	match, err := newStringMatch(m.GetStringMatch())
	return func(x *exchange) bool {
		text, ok := x.chain.textState(m.GetKey())
		return ok && match(text)
	}, err
}

func always(*exchange) bool { return true }

func not(c condition) condition { return func(x *exchange) bool { return !c(x) } }

func allOf(list []condition) condition {
	return func(x *exchange) bool {
		for _, c := range list {
			if !c(x) {
				return false
			}
		}
		return true
	}
}

func anyOf(list []condition) condition {
	return func(x *exchange) bool {
		for _, c := range list {
			if c(x) {
				return true
			}
		}
		return false
	}
}

// matched returns the first policy that a request matches, nil if there is none.
func (r *rbacRules) matched(x *exchange) *rbacPolicy {
	for i := range r.policies {
		p := &r.policies[i]
		if anyOf(p.permissions)(x) && anyOf(p.principals)(x) {
			return p
		}
	}
	return nil
}

func (f *rbacFilter) begin(override any) activeFilter {
	if rules, ok := override.(*rbacRules); ok {
		return rules
	}
	if f.shadow != nil && f.rules == nil {
		return f.shadow
	}
	return f.rules
}

func (r *rbacRules) request(x *exchange) *reply {
	if r == nil {
		return nil
	}
	policy := r.matched(x)
	if (policy != nil) == r.allow {
		return nil
	}
	return x.denied(policy)
}

func (r *rbacRules) response(*exchange, http.Header) {}
