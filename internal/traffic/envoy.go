package traffic

import (
	"iter"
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
	sides, covered := map[string]side{wire.TrafficCohort: {}, wire.TrafficRest: {}}, defaultFlush
	for name, point := range points(export) {
		service, route, o := describe(point)
		for milliseconds, n := range durations(point) {
			sides[name].count(wire.TrafficRoute(service, route), o, milliseconds, n)
		}
		if from, to := point.GetStartTimeUnixNano(), point.GetTimeUnixNano(); from != 0 && from < to && to-from < uint64(maxFlush) {
			covered = time.Duration(to - from)
		}
	}
	cohort, rest := sides[wire.TrafficCohort], sides[wire.TrafficRest]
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

// points yields the series of an export that count requests, each with the name of its side.
func points(export *metricsv1.ResourceMetrics) iter.Seq2[string, *metricsv1.HistogramDataPoint] {
	return func(yield func(string, *metricsv1.HistogramDataPoint) bool) {
		for _, scope := range export.GetScopeMetrics() {
			for _, m := range scope.GetMetrics() {
				name, ours := strings.CutPrefix(m.GetName(), wire.TrafficPrefix+".")
				if !ours || (name != wire.TrafficCohort && name != wire.TrafficRest) ||
					m.GetHistogram().GetAggregationTemporality() != metricsv1.AggregationTemporality_AGGREGATION_TEMPORALITY_DELTA {
					continue
				}
				for _, point := range m.GetHistogram().GetDataPoints() {
					if !yield(name, point) {
						return
					}
				}
			}
		}
	}
}

// describe returns what the requests of a series have in common.
func describe(point *metricsv1.HistogramDataPoint) (service, route string, o Outcome) {
	tags := point.GetAttributes()
	status, _ := strconv.Atoi(tag(tags, wire.TrafficStatus)) // 0 without a response
	return tag(tags, wire.TrafficService), tag(tags, wire.TrafficRouteName), Outcome{
		Status:     status,
		GRPCStatus: strings.Trim(attribute(tags, wire.TrafficGRPCStatus), "-"),
		Truncated:  slices.ContainsFunc(strings.Split(attribute(tags, wire.TrafficFlags), ","), truncates),
		Responder:  responder(tag(tags, wire.TrafficViaUpstream)),
	}
}

// responder reads the tag wire.TrafficViaUpstream, which may be absent.
func responder(viaUpstream string) musterv1.Responder {
	switch viaUpstream {
	case "true":
		return musterv1.Responder_RESPONDER_APPLICATION
	case "false":
		return musterv1.Responder_RESPONDER_GATEWAY
	}
	return musterv1.Responder_RESPONDER_UNSPECIFIED
}

// durations yields the buckets of a series that have requests: the upper bound in milliseconds, and their number.
func durations(point *metricsv1.HistogramDataPoint) iter.Seq2[float64, uint64] {
	return func(yield func(float64, uint64) bool) {
		for i, n := range point.GetBucketCounts() {
			bound := math.Inf(1)
			if i < len(point.GetExplicitBounds()) {
				bound = point.GetExplicitBounds()[i]
			}
			if n > 0 && !yield(bound, n) {
				return
			}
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
