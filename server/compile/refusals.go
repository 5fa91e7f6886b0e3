package compile

import (
	"strconv"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	celv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/filters/cel/v3"
	matchingv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/matching/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/internal/openid"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// refusals give the refusals of plugins their status and text. Names of RBAC policies begin with
// the status. The first mapper keeps that of the filter and serves all that the route has a text
// for.
func refusals() []*hcmv3.ResponseMapper {
	by := func(status int) string {
		return "response.code_details.startsWith('rbac_access_denied_matched_policy[" + strconv.Itoa(status) + ":')"
	}
	all := []*hcmv3.ResponseMapper{refusal(by(403) + " || response.code_details in xds.route_metadata.filter_metadata['" + wire.RefusalTexts + "']")}
	for _, status := range []int{401, 404} {
		m := refusal(by(status))
		m.StatusCode = wrapperspb.UInt32(uint32(status))
		all = append(all, m)
	}
	return all
}

// uncountedReply gives [plugin.UncountedPolicy] the status of other requests that need an agent.
func uncountedReply() *hcmv3.ResponseMapper {
	return &hcmv3.ResponseMapper{
		Filter:     detailed("response.code_details.startsWith('rbac_access_denied_matched_policy[" + plugin.UncountedPolicy + "')"),
		StatusCode: wrapperspb.UInt32(503),
		Body:       inline("Service Unavailable"),
	}
}

// hasLogins reports whether a filter is plugin.Logins with at least one login.
func hasLogins(f *hcmv3.HttpFilter) bool {
	return f.GetName() == plugin.LoginFilter && f.GetTypedConfig().MessageIs((*matchingv3.ExtensionWithMatcher)(nil))
}

// loginReplies end a session that a refresh left without a valid ID token (OpenID Connect Core, section 12.2), or whose
// lifetime is over, and respond to stale callbacks.
func loginReplies() []*hcmv3.ResponseMapper {
	// With unauth_action: pass, a kept ID token would count as a session for days.
	ended := []*hcmv3.ResponseMapper{
		loginAgain(openid.NoIDTokenExpression), loginAgain(openid.EndedExpression, "id"), loginAgain(openid.ExpiredIDTokenExpression, "id"),
	}
	return append(ended, staleCallbacks()...)
}

// staleCallbacks lead a browser that returns from a login that is over to the application.
func staleCallbacks() []*hcmv3.ResponseMapper {
	return []*hcmv3.ResponseMapper{
		{
			Filter: detailed(openid.StaleWithSessionExpression), StatusCode: wrapperspb.UInt32(302), Body: inline(""),
			HeadersToAdd: []*corev3.HeaderValueOption{headerOption("location", "/", corev3.HeaderValueOption_APPEND_IF_EXISTS_OR_ADD)},
		},
		{
			Filter: detailed(openid.StaleExpression),
			BodyFormatOverride: &corev3.SubstitutionFormatString{
				Format: &corev3.SubstitutionFormatString_TextFormatSource{TextFormatSource: inline(openid.StalePage)}, ContentType: openid.StalePageType,
			},
		},
	}
}

// loginAgain ends the session of some refusals, and has the browser repeat its request, which starts a new login.
// moreCookies end the names of further cookies to delete.
func loginAgain(refusals string, moreCookies ...string) *hcmv3.ResponseMapper {
	const add = corev3.HeaderValueOption_APPEND_IF_EXISTS_OR_ADD
	m := &hcmv3.ResponseMapper{
		Filter: detailed(refusals), StatusCode: wrapperspb.UInt32(302),
		HeadersToAdd: []*corev3.HeaderValueOption{headerOption("location", "%REQ(:SCHEME)%://%REQ(:AUTHORITY)%%REQ(:PATH)%", add)},
	}
	for _, cookie := range append([]string{"session", "refresh"}, moreCookies...) {
		m.HeadersToAdd = append(m.HeadersToAdd, headerOption("set-cookie", "%REQ("+openid.CookiesHeader+")%"+cookie+openid.Deleted, add))
	}
	return m
}

func refusal(expression string) *hcmv3.ResponseMapper {
	return &hcmv3.ResponseMapper{
		Filter: detailed(expression),
		BodyFormatOverride: &corev3.SubstitutionFormatString{
			Format:          &corev3.SubstitutionFormatString_TextFormatSource{TextFormatSource: inline(wire.BytewiseRefusalText)},
			OmitEmptyValues: true,
		},
	}
}

// detailed selects responses by an expression on their details.
func detailed(expression string) *accesslogv3.AccessLogFilter {
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_ExtensionFilter{ExtensionFilter: &accesslogv3.ExtensionFilter{
		Name:       "cel",
		ConfigType: &accesslogv3.ExtensionFilter_TypedConfig{TypedConfig: packed(&celv3.ExpressionFilter{Expression: expression})},
	}}}
}
