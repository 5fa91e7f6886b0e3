package compile

import (
	"maps"
	"slices"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	celv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/filters/cel/v3"
	statsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stats/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/wire"
)

// metricLabels are the labels of every metric, in API7's words.
var metricLabels = map[string]string{
	"route":    "%ROUTE_NAME%",
	"service":  "%METADATA(ROUTE:" + wire.AboutRoute + ":service)%",
	"consumer": "%REQ(X-CONSUMER-USERNAME)%",
	"node":     "%UPSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%",
}

// metricLoggers count the requests that the plugin prometheus has marked. They stand in every
// listener: adding them later would drain its connections.
func metricLoggers() []*accesslogv3.AccessLog {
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
				{Stat: metric("http_status", "code", "%RESPONSE_CODE%"), ValueFixed: wrapperspb.UInt64(1)},
				{Stat: metric("bandwidth", "type", "ingress"), ValueFormat: "%BYTES_RECEIVED%"},
				{Stat: metric("bandwidth", "type", "egress"), ValueFormat: "%BYTES_SENT%"},
			},
			Histograms: []*statsv3.Config_Histogram{latency("request", "%DURATION%")},
		}),
		metricLogger(answered, &statsv3.Config{Histograms: []*statsv3.Config_Histogram{latency("upstream", nodeDuration)}}),
	}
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
	config.StatPrefix = "apisix"
	return &accesslogv3.AccessLog{Name: "metrics", Filter: filter, ConfigType: &accesslogv3.AccessLog_TypedConfig{TypedConfig: packed(config)}}
}

// metric is a metric with one more label.
func metric(name, label, value string) *statsv3.Config_Stat {
	tags := []*statsv3.Config_Tag{{Name: label, ValueFormat: value}}
	for _, name := range slices.Sorted(maps.Keys(metricLabels)) {
		tags = append(tags, &statsv3.Config_Tag{Name: name, ValueFormat: metricLabels[name]})
	}
	return &statsv3.Config_Stat{Name: name, Tags: tags}
}

func latency(kind, value string) *statsv3.Config_Histogram {
	return &statsv3.Config_Histogram{Stat: metric("http_latency", "type", kind), Unit: statsv3.Config_Histogram_Milliseconds, ValueFormat: value}
}
