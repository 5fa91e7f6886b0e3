package compile

import (
	"maps"
	"slices"

	celv3 "cel.dev/expr"
	xdstypev3 "github.com/cncf/xds/go/xds/type/v3"
	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	tracev3 "github.com/envoyproxy/go-control-plane/envoy/config/trace/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	routerv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/router/v3"
	setstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/set_filter_state/v3"
	codecv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/upstream_codec/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	earlyheadersv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/http/early_header_mutation/header_mutation/v3"
	uuidv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/request_id/uuid/v3"
	detectorsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/tracers/opentelemetry/resource_detectors/v3"
	samplersv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/tracers/opentelemetry/samplers/v3"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// telemetry is what the connection managers tell of requests.
type telemetry struct {
	logs []*accesslogv3.AccessLog
	// tracing is nil while nothing is to be traced.
	tracing *hcmv3.HttpConnectionManager_Tracing
	// sampling says which requests of routes that do not say so are traced, nil for none.
	sampling *structpb.Struct
}

func (t *txn) telemetry(settings *musterv1.Settings) telemetry {
	out := telemetry{logs: t.accessLogs(settings)}
	parts := partsAt(t.parts.Root(), traceParts)
	collector := t.plugins.TraceCollector(t.pluginMetadata(plugin.OpenTelemetry))
	if len(parts) == 0 || collector == nil {
		return out
	}
	out.tracing = &hcmv3.HttpConnectionManager_Tracing{
		Provider:  &tracev3.Tracing_Http{Name: plugin.OpenTelemetry, ConfigType: &tracev3.Tracing_Http_TypedConfig{TypedConfig: packed(tracer(collector))}},
		Operation: wire.FormatSpan,
	}
	for _, name := range slices.Sorted(maps.Keys(spanAttributes)) {
		out.tracing.CustomTags = append(out.tracing.CustomTags, plugin.Attribute(name, spanAttributes[name]))
	}
	for _, p := range parts {
		if sampling, attributes := plugin.TracedByAll(p.config); sampling != nil {
			out.sampling = sampling
			out.tracing.CustomTags = append(out.tracing.CustomTags, attributes...)
		}
	}
	return out
}

// traceParts is where the parts of opentelemetry stand.
const traceParts = plugin.OpenTelemetry + "\x00" + plugin.OpenTelemetry + "\x00"

// spanAttributes are those that APISIX gives and Envoy does not, and http.url, which replaces Envoy's. None has the query, in
// which clients may send keys.
var spanAttributes = map[string]string{
	"net.host.name":       wire.FormatHost,
	"http.scheme":         "%REQ(:SCHEME)%",
	"http.target":         wire.LoggedPath,
	"http.url":            "%REQ(:SCHEME)%://%REQ(X-FORWARDED-HOST?:AUTHORITY)%" + wire.LoggedPath,
	"http.route":          wire.FormatRoute,
	"http.user_agent":     "%REQ(USER-AGENT)%",
	"apisix.route_id":     wire.FormatRouteID,
	"apisix.route_name":   "%ROUTE_NAME%",
	"apisix.service_id":   wire.FormatServiceID,
	"apisix.service_name": "%METADATA(ROUTE:" + wire.AboutRoute + ":service)%",
}

// traceCollector has a cluster for the collector that the metadata of opentelemetry names.
func (t *txn) traceCollector(key resource.Key, metadata *structpb.Struct) []plugin.Part {
	if key.ID != plugin.OpenTelemetry {
		return nil
	}
	if c := t.plugins.TraceCollector(metadata); c != nil {
		return []plugin.Part{plugin.Collector(c.URL, c.Trust)}
	}
	return nil
}

func tracer(c *plugin.TraceCollector) *tracev3.OpenTelemetryConfig {
	var headers []*corev3.HeaderValueOption
	for _, name := range slices.Sorted(maps.Keys(c.Headers)) {
		headers = append(headers, headerOption(name, c.Headers[name], corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD))
	}
	config := &tracev3.OpenTelemetryConfig{
		HttpService: &corev3.HttpService{
			HttpUri: &corev3.HttpUri{
				Uri: c.URL.String(), Timeout: durationpb.New(c.Timeout),
				HttpUpstreamType: &corev3.HttpUri_Cluster{Cluster: plugin.Collector(c.URL, c.Trust).Name},
			},
			RequestHeadersToAdd: headers,
		},
		ServiceName: c.Service,
		Sampler: &corev3.TypedExtensionConfig{Name: wire.TraceSampler, TypedConfig: packed(&samplersv3.CELSamplerConfig{
			Expression: &xdstypev3.CelExpression{CelExprParsed: &celv3.ParsedExpr{Expr: sampled()}},
		})},
	}
	if len(c.Resource) > 0 {
		config.ResourceDetectors = []*corev3.TypedExtensionConfig{{Name: "resource", TypedConfig: packed(&detectorsv3.StaticConfigResourceDetectorConfig{Attributes: c.Resource})}}
	}
	return config
}

// sampled holds for requests that are traced: see wire.TraceMetadata. Envoy takes it only parsed.
func sampled() *celv3.Expr {
	headers := selected(named("request"), "headers")
	parent := called("_[_]", headers, literal("traceparent"))
	traces := called("matches", literal("[13579bdf]$"))
	traces.GetCallExpr().Target = parent
	as := func(metadata *celv3.Expr) *celv3.Expr {
		how := called("_[_]", metadata, literal(wire.TraceMetadata))
		return called("_?_:_",
			called("_&&_", called("@in", literal(wire.TraceParent), how), called("@in", literal("traceparent"), headers)),
			traces,
			called("_<_", called("_[_]", headers, literal(wire.RandomHeader)), called("_[_]", how, literal(wire.TraceBelow))))
	}
	route := selected(selected(named("xds"), "route_metadata"), "filter_metadata")
	listener := selected(selected(named("xds"), "listener_metadata"), "filter_metadata")
	return called("_?_:_", called("@in", literal(wire.TraceMetadata), route), as(route), as(listener))
}

func named(name string) *celv3.Expr {
	return &celv3.Expr{ExprKind: &celv3.Expr_IdentExpr{IdentExpr: &celv3.Expr_Ident{Name: name}}}
}

func selected(from *celv3.Expr, field string) *celv3.Expr {
	return &celv3.Expr{ExprKind: &celv3.Expr_SelectExpr{SelectExpr: &celv3.Expr_Select{Operand: from, Field: field}}}
}

func literal(value string) *celv3.Expr {
	return &celv3.Expr{ExprKind: &celv3.Expr_ConstExpr{ConstExpr: &celv3.Constant{ConstantKind: &celv3.Constant_StringValue{StringValue: value}}}}
}

func called(function string, args ...*celv3.Expr) *celv3.Expr {
	return &celv3.Expr{ExprKind: &celv3.Expr_CallExpr{CallExpr: &celv3.Expr_Call{Function: function, Args: args}}}
}

// trace has a connection manager trace requests.
func (s telemetry) trace(m *hcmv3.HttpConnectionManager) {
	if s.tracing == nil {
		return
	}
	m.Tracing = s.tracing
	// Envoy would choose requests by their ids, and write into these that it did.
	m.RequestIdExtension = &hcmv3.RequestIDExtension{TypedConfig: packed(&uuidv3.UuidRequestIdConfig{
		PackTraceReason: wrapperspb.Bool(false), UseRequestIdForTraceSampling: wrapperspb.Bool(false),
	})}
	m.EarlyHeaderMutationExtensions = append(m.EarlyHeaderMutationExtensions, &corev3.TypedExtensionConfig{
		Name: wire.RandomHeader, TypedConfig: packed(&earlyheadersv3.HeaderMutation{Mutations: []*mutationrulesv3.HeaderMutation{setHeader(wire.RandomHeader, "%UNIQUE_ID%")}}),
	})
	if s.sampling == nil {
		last := len(m.HttpFilters) - 1
		m.HttpFilters = slices.Concat([]*hcmv3.HttpFilter{traceFilter()}, m.HttpFilters[:last], []*hcmv3.HttpFilter{untracingRouter()})
	}
}

// traceFilter keeps the headers that wire.UntracedFilter restores.
func traceFilter() *hcmv3.HttpFilter {
	config := &setstatev3.Config{}
	for _, header := range wire.TraceHeaders() {
		value := stateValue(wire.RequestedTrace+header, "envoy.string", "%REQ("+header+")%")
		value.GetFormatString().OmitEmptyValues, value.SkipIfEmpty = true, true
		config.OnRequestHeaders = append(config.OnRequestHeaders, value)
	}
	return &hcmv3.HttpFilter{Name: wire.RequestedTrace, ConfigType: &hcmv3.HttpFilter_TypedConfig{TypedConfig: packed(config)}}
}

// untracingRouter is the router that sends requests of routes without the plugin upstream with
// the trace headers that they came with.
func untracingRouter() *hcmv3.HttpFilter {
	var changes []*mutationrulesv3.HeaderMutation
	for _, header := range wire.TraceHeaders() {
		changes = append(changes,
			setHeader(scratchHeader, "%CEL('"+wire.TraceMetadata+"' in xds.route_metadata.filter_metadata ? request.headers['"+header+"'] : '')%"),
			removeHeader(header),
			addHeader(header, "%REQ("+scratchHeader+")%"),
			removeHeader(scratchHeader),
			addHeader(header, "%FILTER_STATE("+wire.RequestedTrace+header+":PLAIN)%"),
		)
	}
	filter := func(name string, config *hcmv3.HttpFilter_TypedConfig) *hcmv3.HttpFilter {
		return &hcmv3.HttpFilter{Name: name, ConfigType: config}
	}
	return filter(routerFilter, &hcmv3.HttpFilter_TypedConfig{TypedConfig: packed(&routerv3.Router{SuppressEnvoyHeaders: true, UpstreamHttpFilters: []*hcmv3.HttpFilter{
		filter(wire.UntracedFilter, &hcmv3.HttpFilter_TypedConfig{TypedConfig: packed(&headermutationv3.HeaderMutation{Mutations: &headermutationv3.Mutations{RequestMutations: changes}})}),
		filter("envoy.filters.http.upstream_codec", &hcmv3.HttpFilter_TypedConfig{TypedConfig: packed(&codecv3.UpstreamCodec{})}),
	}})})
}

// metadata is that of the listeners, nil for none.
func (s telemetry) metadata() *corev3.Metadata {
	if s.tracing == nil || s.sampling == nil {
		return nil
	}
	return &corev3.Metadata{FilterMetadata: map[string]*structpb.Struct{wire.TraceMetadata: s.sampling}}
}
