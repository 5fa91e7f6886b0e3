package compile

import (
	"slices"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	rbacconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	compressorv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/compressor/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// ClientCertificatesForEnvoy returns the extension config ClientCertificates for Envoys, and whether
// it differs from body.
//
// Filter chains of feature level 1 have the name of their ssl even if they demand no certificate.
// While Envoy drains them, the name does not prove that the client presented one, so the rules must
// check that too. Embedded gateways of level 2 reject this check and have no such chains.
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

// oldScriptsMark is among the headers that a route configuration removes if Envoys can run it with the current
// scripts. Older servers do not set it: their routes lack what these scripts read. It is a header because
// older gateways reject all other places for a mark.
const oldScriptsMark = wire.PrivateHeaderPrefix + "level-3-scripts"

// RouteConfigurationForEnvoy returns a route configuration with the current scripts in place of the legacy ones,
// and whether it differs from body.
func RouteConfigurationForEnvoy(body []byte) ([]byte, bool) {
	config := &routev3.RouteConfiguration{}
	if proto.Unmarshal(body, config) != nil || !slices.Contains(config.GetRequestHeadersToRemove(), oldScriptsMark) {
		return body, false
	}
	plugin.UseCurrentScripts(config.GetTypedPerFilterConfig())
	return marshal(config), true
}

// managerAt removes from a connection manager what a level lacks.
func managerAt(at level.Level, m *hcmv3.HttpConnectionManager) *hcmv3.HttpConnectionManager {
	if !at.Has(level.CustomMethods) {
		m.HttpProtocolOptions.AllowCustomMethods = false
	}
	if !at.Has(level.IgnoredUpgrades) {
		m.HttpProtocolOptions.IgnoreHttp_11Upgrade = nil
	}
	if !at.Has(level.UploadWindows) {
		m.Http2ProtocolOptions.InitialStreamWindowSize = wrapperspb.UInt32(64 << 10)
		m.Http2ProtocolOptions.InitialConnectionWindowSize = wrapperspb.UInt32(1 << 20)
	}
	if !at.Has(level.BreakerResponses) {
		m.LocalReplyConfig.Mappers = m.LocalReplyConfig.Mappers[1:] // the first is that of api-breaker
	}
	for _, mapper := range m.LocalReplyConfig.Mappers {
		if text := mapper.GetBodyFormatOverride().GetTextFormatSource(); !at.Has(level.FastExpressions) && text.GetInlineString() == wire.BytewiseRefusalText {
			text.Specifier = inline(wire.RefusalText).Specifier
		}
	}
	return m
}

// targetExpressionsAt returns the expressions for the Host without its port, and the path without parameters.
func targetExpressionsAt(at level.Level) (host, path string) {
	host, path = wire.BytewiseHostExpression, wire.StrictPathExpression
	if !at.Has(level.RefusedTrace) || !at.Has(level.SingleAuthorization) {
		path = wire.CheckedPathExpression
	}
	if !at.Has(level.FastExpressions) {
		host = wire.HostExpression
	}
	if !at.Has(level.InvalidEscapes) {
		path = wire.PathExpression
	}
	return host, path
}

// removedByRoute returns the headers that each route removes, where the route configuration does not.
func removedByRoute(at level.Level) []string {
	if !at.Has(level.LightRoutes) {
		return []string{wire.RouteKeyHeader}
	}
	return nil
}

// retryPolicyAt removes retry_priority, which older gateways reject.
func retryPolicyAt(at level.Level, p *routev3.RetryPolicy) *routev3.RetryPolicy {
	if !at.Has(level.RetryPriorities) {
		p.RetryPriority = nil
	}
	return p
}

// compressorAt returns a filter's configuration without the fields of compressors that older gateways reject.
func compressorAt(at level.Level, config proto.Message) proto.Message {
	c, ok := config.(*compressorv3.Compressor)
	if !ok || at.Has(level.UncompressedRanges) {
		return config
	}
	c = proto.CloneOf(c)
	c.ResponseDirectionConfig = &compressorv3.Compressor_ResponseDirectionConfig{CommonConfig: c.GetResponseDirectionConfig().GetCommonConfig()}
	return c
}

// newerVars returns a problem for each condition that the group's level does not have.
func (c *routeCompiler) newerVars(path string, vars []resource.Condition) resource.Problems {
	if c.view.Level().Has(level.MoreConditions) {
		return nil
	}
	var problems resource.Problems
	for _, v := range vars {
		what := ""
		switch ofAddress := v.Op == "ipmatch" && !v.Negated; {
		case v.Logic == "AND":
			problems = append(problems, c.newerVars(path, v.All)...)
		case v.Logic != "":
			what = v.Logic
		case catalog.VariableNamed(v.Var).Added&catalog.InConditions != 0:
			what = "the variable " + v.Var
		case strings.ContainsAny(v.Op, "<>"), v.Var == "remote_addr" && !ofAddress, v.Var != "remote_addr" && v.Op == "ipmatch":
			what = "this comparison"
		}
		if what != "" {
			problems = append(problems, *unsupported(path+v.Path, what+" needs "+level.MoreConditions.String(), "raise the group's level"))
		}
	}
	return problems
}
