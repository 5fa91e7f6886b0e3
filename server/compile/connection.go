package compile

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	matchingv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/matching/v3"
	filterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	routerv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/router/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	setfilterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/set_filter_state/v3"
	earlyheadersv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/http/early_header_mutation/header_mutation/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// networkFilters are the network filters of a listener's chain for connections from trusted proxies, nil
// for others. Changes of routes and certificates leave them as they are, and so drain no
// connection.
func networkFilters(l *musterv1.Listener, httpFilters []*hcmv3.HttpFilter, seen telemetry, proxies *musterv1.TrustedProxies) []*listenerv3.Filter {
	filter := func(name string, config *anypb.Any) *listenerv3.Filter {
		return &listenerv3.Filter{Name: name, ConfigType: &listenerv3.Filter_TypedConfig{TypedConfig: config}}
	}
	return []*listenerv3.Filter{
		filter("state", packed(connectionState(l, httpFilters))),
		filter("http", packed(connectionManager(httpFilters, seen, proxies))),
	}
}

// connectionState keeps the peer's address and the name of the filter chain, which is that of
// the certificate object, for routes and filters to match, and the listener's port, scheme and id.
// It also says which of the newer filters the chain has: see plugin.FilterKey.
func connectionState(l *musterv1.Listener, httpFilters []*hcmv3.HttpFilter) *setfilterstatev3.Config {
	state := &setfilterstatev3.Config{OnNewConnection: []*filterstatev3.FilterStateValue{
		stateValue(RemoteAddrKey, "envoy.network.ip", "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%"),
		stateValue(FilterChainKey, "envoy.string", "%FILTER_CHAIN_NAME%"),
		stateValue(portKey, "envoy.string", strconv.Itoa(int(l.GetPort()))),
		stateValue(wire.Scheme, "envoy.string", fmt.Sprintf(wire.SchemeExpression, cmp.Or(l.GetProtocol(), ListenerHTTP))),
		// A default listener's connections are those of an object that takes its place later.
		stateValue(ListenerKey, "envoy.string", cmp.Or(l.GetId(), l.GetProtocol())),
	}}
	written := map[string]bool{"": true}
	for _, f := range httpFilters {
		if key := plugin.FilterKey(f.GetName()); !written[key] && f.GetDisabled() && !strings.HasPrefix(f.GetName(), plugin.GlobalPrefix) {
			written[key] = true
			state.OnNewConnection = append(state.OnNewConnection, stateValue(key, "envoy.string", "1"))
		}
	}
	return state
}

func stateValue(key, kind, format string) *filterstatev3.FilterStateValue {
	return &filterstatev3.FilterStateValue{
		Key:        &filterstatev3.FilterStateValue_ObjectKey{ObjectKey: key},
		FactoryKey: kind,
		Value: &filterstatev3.FilterStateValue_FormatString{FormatString: &corev3.SubstitutionFormatString{
			Format: &corev3.SubstitutionFormatString_TextFormatSource{TextFormatSource: inline(format)},
		}},
	}
}

func connectionManager(httpFilters []*hcmv3.HttpFilter, seen telemetry, proxies *musterv1.TrustedProxies) *hcmv3.HttpConnectionManager {
	hops := uint32(1) // the connection itself
	if proxies != nil && appendsPeer(proxies) {
		hops += max(uint32(proxies.GetHops()), 1)
	}
	early, slashes := earlyMutations(proxies), hcmv3.HttpConnectionManager_UNESCAPE_AND_FORWARD
	if checksSlashes(httpFilters) {
		early = append(early, setHeader(wire.SlashesHeader, "%CEL("+wire.SlashesExpression+")%"))
		slashes = hcmv3.HttpConnectionManager_KEEP_UNCHANGED
	}
	m := &hcmv3.HttpConnectionManager{
		StatPrefix: "http",
		RouteSpecifier: &hcmv3.HttpConnectionManager_Rds{Rds: &hcmv3.Rds{
			ConfigSource: ads(), RouteConfigName: RouteConfig,
		}},
		StripTrailingHostDot:         true,
		NormalizePath:                wrapperspb.Bool(true),
		MergeSlashes:                 slashes != hcmv3.HttpConnectionManager_KEEP_UNCHANGED,
		PathWithEscapedSlashesAction: slashes,
		// The client's address stands in X-Forwarded-For, counted from the end, where the
		// early mutations write that of the connection.
		UseRemoteAddress:           wrapperspb.Bool(true),
		SkipXffAppend:              true,
		XffNumTrustedHops:          hops,
		GenerateRequestId:          wrapperspb.Bool(false),
		ServerHeaderTransformation: hcmv3.HttpConnectionManager_PASS_THROUGH,
		UpgradeConfigs:             []*hcmv3.HttpConnectionManager_UpgradeConfig{{UpgradeType: "websocket", Enabled: wrapperspb.Bool(false)}},
		EarlyHeaderMutationExtensions: []*corev3.TypedExtensionConfig{{
			Name:        wire.RouteKeyHeader,
			TypedConfig: packed(&earlyheadersv3.HeaderMutation{Mutations: early}),
		}},
		HttpFilters:      httpFilters,
		AccessLog:        seen.logs,
		LocalReplyConfig: &hcmv3.LocalReplyConfig{Mappers: append([]*hcmv3.ResponseMapper{brokenReply(), notFoundReply(), misdirected(), tooLargeReply()}, refusals()...)},
		// Limits for unknown clients, wide enough for what API7 accepts.
		CommonHttpProtocolOptions: &corev3.HttpProtocolOptions{
			IdleTimeout:     durationpb.New(clientIdle),
			MaxHeadersCount: wrapperspb.UInt32(1000),
		},
		RequestHeadersTimeout: durationpb.New(time.Minute),
		HttpProtocolOptions: &corev3.Http1ProtocolOptions{
			AcceptHttp_10: true, DefaultHostForHttp_10: "localhost",
			AllowCustomMethods: true, // wire.CheckedPathExpression refuses those that nginx refuses
			// Envoy would answer 403 to other offers, which a server may ignore (RFC 9110, 7.8).
			IgnoreHttp_11Upgrade: []*matcherv3.StringMatcher{otherThan("websocket")},
		},
		Http2ProtocolOptions: &corev3.Http2ProtocolOptions{
			MaxConcurrentStreams:        wrapperspb.UInt32(100),
			InitialStreamWindowSize:     wrapperspb.UInt32(512 << 10), // also what Envoy buffers for a stream, half of HTTP/1.1's
			InitialConnectionWindowSize: wrapperspb.UInt32(3 << 20),
		},
	}
	if slices.ContainsFunc(httpFilters, hasLogins) {
		m.LocalReplyConfig.Mappers = append(m.LocalReplyConfig.Mappers, loginReplies()...)
	}
	m.LocalReplyConfig.Mappers = append(m.LocalReplyConfig.Mappers, uncountedReply())
	seen.trace(m)
	return m
}

// otherThan matches every string but a word of letters, in any case. RE2 has no negation.
func otherThan(word string) *matcherv3.StringMatcher {
	rest := ".+"
	for _, c := range slices.Backward([]byte(word)) {
		rest = fmt.Sprintf("(?:[^%c].*|%[1]c%s)?", c, rest)
	}
	return &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_SafeRegex{SafeRegex: &matcherv3.RegexMatcher{Regex: "(?i)" + rest}}}
}

// brokenReply gives the status 502 to requests that find no node, on routes whose api-breaker asks for it.
func brokenReply() *hcmv3.ResponseMapper {
	m := refusal(wire.BreakerExpression)
	m.StatusCode = wrapperspb.UInt32(502)
	return m
}

// notFoundReply is the body of the 404 for requests without a route.
func notFoundReply() *hcmv3.ResponseMapper {
	nowhere := &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_AndFilter{AndFilter: &accesslogv3.AndFilter{
		Filters: []*accesslogv3.AccessLogFilter{
			{FilterSpecifier: &accesslogv3.AccessLogFilter_ResponseFlagFilter{ResponseFlagFilter: &accesslogv3.ResponseFlagFilter{Flags: []string{"NC"}}}},
			{FilterSpecifier: &accesslogv3.AccessLogFilter_StatusCodeFilter{StatusCodeFilter: &accesslogv3.StatusCodeFilter{
				Comparison: &accesslogv3.ComparisonFilter{Value: &corev3.RuntimeUInt32{DefaultValue: 404, RuntimeKey: "muster.not_found"}},
			}}},
		},
	}}}
	return &hcmv3.ResponseMapper{Filter: nowhere, Body: inline(`{"error_msg":"404 Route Not Found"}`)}
}

// clientIdle bounds connections without requests. It is longer than load balancers keep
// theirs, so that none sends a request into the close.
const clientIdle = 620 * time.Second

// discoveredFilter is an HTTP filter whose configuration comes by ECDS.
func discoveredFilter(name, typeURL string) *hcmv3.HttpFilter {
	return &hcmv3.HttpFilter{Name: name, ConfigType: &hcmv3.HttpFilter_ConfigDiscovery{ConfigDiscovery: &corev3.ExtensionConfigSource{
		ConfigSource: ads(), TypeUrls: []string{typeURL},
	}}}
}

const routerFilter = "envoy.filters.http.router"

// httpFilters is the fixed chain: every plugin's filters, disabled, and the router.
func httpFilters(chain []plugin.ChainFilter) []*hcmv3.HttpFilter {
	var filters []*hcmv3.HttpFilter
	for _, f := range chain {
		filter := &hcmv3.HttpFilter{Name: f.Name, ConfigType: &hcmv3.HttpFilter_TypedConfig{TypedConfig: f.Config}}
		if f.Discovered {
			filter = discoveredFilter(f.Name, f.Config.GetTypeUrl())
		}
		if plugin.IsLimitShard(f.Name) { // it is a composite while it has limits of both statuses
			filter.GetConfigDiscovery().TypeUrls = []string{shortened(f.Config).GetTypeUrl(), shortened(packed(&matchingv3.ExtensionWithMatcher{})).GetTypeUrl()}
		}
		// Routes that were compiled without shards do not enable AllLimits, so the route configuration disables it.
		// SlashesFilter must also run for routes that were compiled without it.
		filter.Disabled = f.Name != wire.AllLimits && f.Name != wire.SlashesFilter
		filters = append(filters, filter)
	}
	first := 0
	if checksSlashes(filters) { // it may normalize the path, which is also the key of limits
		first = 1
	}
	return append(slices.Insert(filters, first, pathFilter()), &hcmv3.HttpFilter{
		Name:       routerFilter,
		ConfigType: &hcmv3.HttpFilter_TypedConfig{TypedConfig: packed(&routerv3.Router{SuppressEnvoyHeaders: true})},
	})
}

// httpsFilters is the fixed chain of TLS, where clients may have to have certificates.
func httpsFilters(chain []plugin.ChainFilter) []*hcmv3.HttpFilter {
	return append([]*hcmv3.HttpFilter{discoveredFilter(ClientCertificates, clientCertificatesType)}, httpFilters(chain)...)
}
