package compile

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	grpclogv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/grpc/v3"
	otellogv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/open_telemetry/v3"
	streamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stream/v3"
	filterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	setstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/set_filter_state/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	metadatav3 "github.com/envoyproxy/go-control-plane/envoy/type/metadata/v3"
	tracingv3 "github.com/envoyproxy/go-control-plane/envoy/type/tracing/v3"
	otlpv1 "go.opentelemetry.io/proto/otlp/common/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// logFields are the fields of a line in the access log. None holds the query, in which clients
// may send keys.
var logFields = map[string]string{
	"time":           "%START_TIME%",
	"client":         "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%",
	"method":         "%REQ(:METHOD)%",
	"host":           "%REQ(X-FORWARDED-HOST?:AUTHORITY)%",
	"path":           wire.LoggedPath,
	"protocol":       "%PROTOCOL%",
	"request_id":     "%REQ(X-REQUEST-ID)%",
	"user_agent":     "%REQ(USER-AGENT)%",
	"status":         "%RESPONSE_CODE%",
	"flags":          "%RESPONSE_FLAGS%",
	"reason":         "%RESPONSE_CODE_DETAILS%",
	"route":          "%ROUTE_NAME%",
	"service":        "%METADATA(ROUTE:" + wire.AboutRoute + ":service)%",
	"consumer":       "%REQ(X-CONSUMER-USERNAME)%",
	"node":           "%UPSTREAM_HOST%",
	"bytes_received": "%BYTES_RECEIVED%",
	"bytes_sent":     "%BYTES_SENT%",
	"duration_ms":    "%DURATION%",
	"node_ms":        nodeDuration,
}

// nodeDuration is the time from the begin of a request at a node to that of its response.
const nodeDuration = "%COMMON_DURATION(US_TX_BEG:US_RX_BEG:ms)%"

// accessLogs are what the connection managers log to.
func (t *txn) accessLogs(settings *musterv1.Settings) []*accesslogv3.AccessLog {
	logs := append(append(metricLoggers(t.plugins.DisabledLabels(t.pluginMetadata(plugin.Prometheus))), agentLogger()), t.fileLoggers()...)
	if log := settings.GetAccessLog(); log != nil && log.Enabled != nil && !log.GetEnabled() {
		return logs
	}
	if endpoint := settings.GetAccessLog().GetOtlpEndpoint(); endpoint != "" {
		return append(logs, otlpLogger(endpoint, collector(settings)[0].Name))
	}
	return append(logs, stdoutLogger("access-log", logFields))
}

// agentLogger sends the agent the requests that have loggers for a store. It stands in every
// listener: adding it later would drain their connections.
func agentLogger() *accesslogv3.AccessLog {
	service := &tracingv3.CustomTag_Metadata{
		Kind: &metadatav3.MetadataKind{Kind: &metadatav3.MetadataKind_Route_{Route: &metadatav3.MetadataKind_Route{}}},
		MetadataKey: &metadatav3.MetadataKey{
			Key: wire.AboutRoute, Path: []*metadatav3.MetadataKey_PathSegment{{Segment: &metadatav3.MetadataKey_PathSegment_Key{Key: "service"}}},
		},
	}
	return &accesslogv3.AccessLog{
		Name:   agentLoggerName,
		Filter: noted(wire.LogMetadata, wire.NotedLoggers, &matcherv3.ValueMatcher{MatchPattern: &matcherv3.ValueMatcher_PresentMatch{PresentMatch: true}}),
		ConfigType: &accesslogv3.AccessLog_TypedConfig{TypedConfig: packed(&grpclogv3.HttpGrpcAccessLogConfig{
			CommonConfig: &grpclogv3.CommonGrpcAccessLogConfig{
				LogName: "agent",
				GrpcService: &corev3.GrpcService{TargetSpecifier: &corev3.GrpcService_EnvoyGrpc_{
					EnvoyGrpc: &corev3.GrpcService_EnvoyGrpc{ClusterName: wire.AgentCluster},
				}},
				BufferFlushInterval:     durationpb.New(100 * time.Millisecond), // what Envoy holds when it ends is lost
				FilterStateObjectsToLog: []string{wire.RealClientText},
				CustomTags:              []*tracingv3.CustomTag{{Tag: wire.ServiceTag, Type: &tracingv3.CustomTag_Metadata_{Metadata: service}}},
			},
			AdditionalRequestHeadersToLog: []string{"x-consumer-username"},
		})},
	}
}

// stdoutLogger writes lines of JSON.
func stdoutLogger(name string, fields map[string]string) *accesslogv3.AccessLog {
	return &accesslogv3.AccessLog{
		Name: name,
		ConfigType: &accesslogv3.AccessLog_TypedConfig{TypedConfig: packed(&streamv3.StdoutAccessLog{
			AccessLogFormat: &streamv3.StdoutAccessLog_LogFormat{LogFormat: jsonFormat(fields)},
		})},
	}
}

func jsonFormat(fields map[string]string) *corev3.SubstitutionFormatString {
	format := &structpb.Struct{Fields: map[string]*structpb.Value{}}
	for name, value := range fields {
		format.Fields[name] = structpb.NewStringValue(value)
	}
	return &corev3.SubstitutionFormatString{Format: &corev3.SubstitutionFormatString_JsonFormat{JsonFormat: format}}
}

// fileLoggers are those of the plugin file-logger. They write to stdout: ListenerFor gives those
// with a file theirs, in the data plane's directory for logs.
func (t *txn) fileLoggers() []*accesslogv3.AccessLog {
	var logs []*accesslogv3.AccessLog
	metadata := t.pluginMetadata(plugin.FileLogger)
	for _, p := range partsAt(t.parts.Root(), loggerParts) {
		l := t.plugins.NewLogger(p.config, metadata)
		name, fields := plugin.FileLogger, logFields
		if l.File != "" {
			name = wire.FileLogPrefix + l.File
		}
		if l.Format != nil {
			fields = l.Format
		}
		log := stdoutLogger(name, fields)
		if l.Mark != "" {
			log.Filter = detailed(fmt.Sprintf(wire.LoggedExpression, l.Mark))
		} else if slices.ContainsFunc(logs, func(other *accesslogv3.AccessLog) bool { return proto.Equal(other, log) }) {
			continue // another global rule spells the same logger differently
		}
		t.meter.planMessage(resource.Key{Kind: musterv1.Kind_KIND_PLUGIN_METADATA, ID: plugin.FileLogger}, log)
		logs = append(logs, log)
	}
	t.meter.discard() // the listeners count them
	return logs
}

// loggerParts is where the parts of file-logger stand.
const loggerParts = plugin.FileLogger + "\x00" + plugin.FileLogger + "\x00"

// pluginMetadata is what the group says about a plugin, nil for nothing.
func (t *txn) pluginMetadata(name string) *structpb.Struct {
	e, found := t.view.Get(resource.Key{Kind: musterv1.Kind_KIND_PLUGIN_METADATA, ID: name})
	if !found {
		return nil
	}
	return e.Served().GetPluginMetadata().GetMetadata()
}

// collector has a cluster for where the access log goes, if it goes by OTLP.
func collector(settings *musterv1.Settings) []plugin.Part {
	endpoint, err := url.Parse(settings.GetAccessLog().GetOtlpEndpoint())
	if err != nil || endpoint.Host == "" {
		return nil
	}
	return []plugin.Part{plugin.Collector(endpoint, plugin.Trust{Verify: true, CA: settings.GetAccessLog().GetOtlpCa()})}
}

// otlpLogger sends the fields of the access log as attributes.
func otlpLogger(endpoint, cluster string) *accesslogv3.AccessLog {
	attributes := &otlpv1.KeyValueList{}
	for _, name := range slices.Sorted(maps.Keys(logFields)) {
		attributes.Values = append(attributes.Values, &otlpv1.KeyValue{
			Key: name, Value: &otlpv1.AnyValue{Value: &otlpv1.AnyValue_StringValue{StringValue: logFields[name]}},
		})
	}
	return &accesslogv3.AccessLog{
		Name: "access-log",
		ConfigType: &accesslogv3.AccessLog_TypedConfig{TypedConfig: packed(&otellogv3.OpenTelemetryAccessLogConfig{
			HttpService: &corev3.HttpService{HttpUri: &corev3.HttpUri{
				Uri: endpoint, Timeout: durationpb.New(10 * time.Second),
				HttpUpstreamType: &corev3.HttpUri_Cluster{Cluster: cluster},
			}},
			Attributes: attributes,
		})},
	}
}

// pathFilter keeps the path for the access log. Routes that rewrite it switch it on.
func pathFilter() *hcmv3.HttpFilter {
	return &hcmv3.HttpFilter{Name: wire.PathFilter, Disabled: true, ConfigType: &hcmv3.HttpFilter_TypedConfig{TypedConfig: packed(&setstatev3.Config{
		OnRequestHeaders: []*filterstatev3.FilterStateValue{stateValue(wire.RequestedPath, "envoy.string", "%PATH(NQ)%")},
	})}}
}

// setRouteMetadata sets one part in a copy of a route's metadata, which routes may share.
func setRouteMetadata(route *routev3.Route, part string, value *structpb.Struct) {
	m := &corev3.Metadata{FilterMetadata: map[string]*structpb.Struct{}}
	maps.Copy(m.FilterMetadata, route.GetMetadata().GetFilterMetadata())
	route.Metadata = withMetadata(m, part, value)
}

// routeMetadata adds to that of a route's plugins, which may be nil, what logs tell of the route.
func routeMetadata(service *musterv1.Service, route *musterv1.Route, plugins *corev3.Metadata) *corev3.Metadata {
	if service == nil && plugins == nil {
		return nil
	}
	all := map[string]*structpb.Struct{}
	maps.Copy(all, plugins.GetFilterMetadata())
	if service != nil {
		name := structpb.NewStringValue(cmp.Or(service.GetName(), service.GetId()))
		all[wire.AboutRoute] = &structpb.Struct{Fields: map[string]*structpb.Value{"service": name}}
	}
	if logged := all[wire.LogMetadata]; logged != nil {
		logged.Fields["route_id"] = structpb.NewStringValue(route.GetId())
		if service != nil {
			logged.Fields["service_id"] = structpb.NewStringValue(service.GetId())
		}
	}
	return &corev3.Metadata{FilterMetadata: all}
}
