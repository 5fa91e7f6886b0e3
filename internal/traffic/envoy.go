package traffic

import (
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	commonv1 "go.opentelemetry.io/proto/otlp/common/v1"
	metricsv1 "go.opentelemetry.io/proto/otlp/metrics/v1"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// defaultFlush is the time that an export covers unless its points state one, which is below maxFlush.
const defaultFlush, maxFlush = 5 * time.Second, 5 * time.Minute

// Sender returns the group and node that an Envoy's export names.
func Sender(export *metricsv1.ResourceMetrics) (group, node string) {
	attributes := export.GetResource().GetAttributes()
	return attribute(attributes, wire.MetadataGroup), attribute(attributes, wire.TrafficNode)
}

// FromEnvoy returns the requests in an Envoy's export, without a group and rollout.
func FromEnvoy(export *metricsv1.ResourceMetrics) *musterv1.RolloutTraffic {
	cohort, rest, covered := side{}, side{}, defaultFlush
	sides := map[string]side{wire.TrafficPrefix + "." + wire.TrafficCohort: cohort, wire.TrafficPrefix + "." + wire.TrafficRest: rest}
	for _, scope := range export.GetScopeMetrics() {
		for _, m := range scope.GetMetrics() {
			h := m.GetHistogram()
			if s := sides[m.GetName()]; s != nil && h.GetAggregationTemporality() == metricsv1.AggregationTemporality_AGGREGATION_TEMPORALITY_DELTA {
				for _, point := range h.GetDataPoints() {
					s.addPoint(point)
					if from, to := point.GetStartTimeUnixNano(), point.GetTimeUnixNano(); from != 0 && from < to && to-from < uint64(maxFlush) {
						covered = time.Duration(to - from)
					}
				}
			}
		}
	}
	if len(cohort) > 0 && len(rest) > 0 { // it changed sides at an unknown time
		covered /= 2
	}
	for _, s := range sides {
		if len(s) > 0 {
			s.countedFor(covered)
		}
	}
	return &musterv1.RolloutTraffic{Cohort: slices.Collect(maps.Values(cohort)), Rest: slices.Collect(maps.Values(rest))}
}

func (s side) addPoint(point *metricsv1.HistogramDataPoint) {
	tags, bounds := point.GetAttributes(), point.GetExplicitBounds()
	route := wire.TrafficRoute(tag(tags, wire.TrafficService), tag(tags, wire.TrafficRouteName))
	status, _ := strconv.Atoi(tag(tags, wire.TrafficStatus)) // 0 without a response
	o := Outcome{
		Status:     status,
		GRPCStatus: strings.Trim(attribute(tags, wire.TrafficGRPCStatus), "-"),
		Truncated:  slices.ContainsFunc(strings.Split(attribute(tags, wire.TrafficFlags), ","), truncates),
	}
	for i, n := range point.GetBucketCounts() {
		bound := math.Inf(1)
		if i < len(bounds) {
			bound = bounds[i]
		}
		if n > 0 {
			s.count(route, o, bound, n)
		}
	}
}

// truncates reports whether a response flag means that the upstream closed or reset the stream, broke the protocol,
// or ran into the route's or the idle timeout.
func truncates(flag string) bool {
	return flag == "UC" || flag == "UR" || flag == "UPE" || flag == "UT" || flag == "SI"
}

// tag returns the value of a tag. Envoy writes a dash for none.
func tag(tags []*commonv1.KeyValue, key string) string {
	if value := attribute(tags, key); value != "-" {
		return value
	}
	return ""
}

func attribute(all []*commonv1.KeyValue, key string) string {
	for _, a := range all {
		if a.GetKey() == key {
			return a.GetValue().GetStringValue()
		}
	}
	return ""
}
