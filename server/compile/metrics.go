package compile

import (
	"bytes"
	"maps"
	"slices"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	celv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/filters/cel/v3"
	statsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stats/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// metricLabels are the labels of every metric, in API7's words.
var metricLabels = map[string]string{
	"route":    "%ROUTE_NAME%",
	"service":  "%METADATA(ROUTE:" + wire.AboutRoute + ":service)%",
	"consumer": "%REQ(X-CONSUMER-USERNAME)%",
	"node":     "%UPSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%",
}

// metricPrefix begins the names of request metrics.
const metricPrefix = "apisix"

// emptyLabel is the value of a disabled label, which no route has. Envoy refuses an empty format.
const emptyLabel = "%METADATA(ROUTE:" + wire.AboutRoute + ":none)%"

// disabledLabels has the labels that stay empty, by metric.
type disabledLabels map[string][]string

// metricLoggers count the requests that the plugin prometheus has marked. They stand in every
// listener: adding them later would drain its connections.
func metricLoggers(disabled disabledLabels) []*accesslogv3.AccessLog {
	marked := noted(wire.CountedMetadata, wire.Counted, &matcherv3.ValueMatcher{MatchPattern: &matcherv3.ValueMatcher_BoolMatch{BoolMatch: true}})
	// Without a response of the node there is no time of it, and Envoy would log an error.
	answered := &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_AndFilter{AndFilter: &accesslogv3.AndFilter{
		Filters: []*accesslogv3.AccessLogFilter{marked, {FilterSpecifier: &accesslogv3.AccessLogFilter_ExtensionFilter{ExtensionFilter: &accesslogv3.ExtensionFilter{
			Name: "answered", ConfigType: &accesslogv3.ExtensionFilter_TypedConfig{TypedConfig: packed(&celv3.ExpressionFilter{Expression: wire.AnsweredExpression})},
		}}}},
	}}}
	return []*accesslogv3.AccessLog{
		metricLogger(marked, &statsv3.Config{
			Counters: []*statsv3.Config_Counter{
				{Stat: disabled.metric("http_status", "code", "%RESPONSE_CODE%"), ValueFixed: wrapperspb.UInt64(1)},
				{Stat: disabled.metric("bandwidth", "type", "ingress"), ValueFormat: "%BYTES_RECEIVED%"},
				{Stat: disabled.metric("bandwidth", "type", "egress"), ValueFormat: "%BYTES_SENT%"},
			},
			Histograms: []*statsv3.Config_Histogram{disabled.latency("request", "%DURATION%")},
		}),
		metricLogger(answered, &statsv3.Config{Histograms: []*statsv3.Config_Histogram{disabled.latency("upstream", nodeDuration)}}),
	}
}

// EnablesMetrics reports whether an encoded virtual host or route configuration may switch on request metrics. It looks
// for the filter's name as the key of a map, which the tag of the value follows.
func EnablesMetrics(body []byte) bool { return bytes.Contains(body, []byte(plugin.Prometheus+"\x12")) }

// FetchesKeys reports whether an encoded extension config may make Envoy fetch a key set: it checks tokens, and names
// the cluster of a URL.
func FetchesKeys(body []byte) bool {
	return bytes.Contains(body, []byte(".JwtAuthentication")) && bytes.Contains(body, []byte(wire.CalloutPrefix))
}

// noted passes the requests in whose metadata a filter has written a value.
func noted(namespace, key string, value *matcherv3.ValueMatcher) *accesslogv3.AccessLogFilter {
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_MetadataFilter{MetadataFilter: &accesslogv3.MetadataFilter{
		Matcher: &matcherv3.MetadataMatcher{
			Filter: namespace,
			Path:   []*matcherv3.MetadataMatcher_PathSegment{{Segment: &matcherv3.MetadataMatcher_PathSegment_Key{Key: key}}},
			Value:  value,
		},
		MatchIfKeyNotFound: wrapperspb.Bool(false),
	}}}
}

func metricLogger(filter *accesslogv3.AccessLogFilter, config *statsv3.Config) *accesslogv3.AccessLog {
	//lint:ignore SA1019 older Envoys know nothing else
	config.StatPrefix = metricPrefix
	return &accesslogv3.AccessLog{Name: "metrics", Filter: filter, ConfigType: &accesslogv3.AccessLog_TypedConfig{TypedConfig: packed(config)}}
}

// metric is a metric with one more label.
func (d disabledLabels) metric(name, label, value string) *statsv3.Config_Stat {
	tags := []*statsv3.Config_Tag{{Name: label, ValueFormat: value}}
	for _, label := range slices.Sorted(maps.Keys(metricLabels)) {
		format := metricLabels[label]
		if slices.Contains(d[name], label) {
			format = emptyLabel
		}
		tags = append(tags, &statsv3.Config_Tag{Name: label, ValueFormat: format})
	}
	return &statsv3.Config_Stat{Name: name, Tags: tags}
}

func (d disabledLabels) latency(kind, value string) *statsv3.Config_Histogram {
	return &statsv3.Config_Histogram{Stat: d.metric("http_latency", "type", kind), Unit: statsv3.Config_Histogram_Milliseconds, ValueFormat: value}
}

// boundSeries gives the loggers of request metrics, and those of rollouts, a scope that evicts idle series. All
// listeners share it, so that it has one limit and outlasts their changes. Rollouts get no limit, since their
// gates must see every status.
func boundSeries(m *hcmv3.HttpConnectionManager, limit uint32) {
	for _, log := range m.GetAccessLog() {
		config := &statsv3.Config{}
		if log.GetTypedConfig().UnmarshalTo(config) != nil {
			continue
		}
		//lint:ignore SA1019 older Envoys know nothing else
		prefix := &config.StatPrefix
		scope := &typev3.Scope{Prefix: *prefix, SharingName: *prefix, EnableEviction: true}
		if *prefix == metricPrefix {
			scope.MaxCounters, scope.MaxHistograms = wrapperspb.UInt32(limit), wrapperspb.UInt32(limit)
		} else if *prefix != wire.TrafficPrefix {
			continue
		}
		*prefix, config.StatsScope = "", scope // Envoy refuses both together
		log.ConfigType = &accesslogv3.AccessLog_TypedConfig{TypedConfig: packed(config)}
	}
}
