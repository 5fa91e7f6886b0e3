package wire

import (
	"crypto/sha256"
	"encoding/binary"
	"strings"
	"time"
)

// During a rollout a sample of the data planes counts requests by route. An embedded gateway learns that from
// its Manifest. An Envoy has a stats logger for each side, which a runtime layer switches on.
const (
	// TrafficType has no resources. A Manifest lists it during a rollout, with the rollout's id as its count, and
	// the [Sample] of the Manifest's side as its digest.
	TrafficType = TypePrefix + "muster.v1.RolloutTraffic"
	// WatchedType has no resources. A Manifest lists it if some data planes count requests although they may be
	// outside the sample. Its digest has the [Draw] of each, as 4 bytes in big-endian order.
	WatchedType = TypePrefix + "muster.v1.RolloutWatched"
	// RuntimeType is the type of Envoy's runtime layers.
	RuntimeType = TypePrefix + "envoy.service.runtime.v3.Runtime"
	// MetadataTraffic is true for an Envoy whose bootstrap has the layer [TrafficLayer], and a sink that
	// exports the statistics with [TrafficPrefix] to the xDS port.
	MetadataTraffic = "muster.rollout_traffic"
	// TrafficLayer is the name of the runtime layer.
	TrafficLayer = "muster_rollout"
	// TrafficPrefix is the scope of the histograms.
	TrafficPrefix = "muster_rollout"
	// TrafficCohort and TrafficRest name the histogram of each side. With TrafficPrefix and a dot before
	// them, they are the runtime keys.
	TrafficCohort, TrafficRest = "cohort", "rest"
	// The tags of the histograms.
	TrafficService, TrafficRouteName, TrafficStatus = "service", "route", "code"
	// TrafficGRPCStatus is the tag with the grpc-status of the headers or trailers, and TrafficFlags
	// is the one with Envoy's response flags.
	TrafficGRPCStatus, TrafficFlags = "grpc", "flags"
	// TrafficViaUpstream is the tag that is `true` if a node sent the response, and else `false`.
	TrafficViaUpstream = "upstream"
	// TrafficNode is the resource attribute with the node's id. [MetadataGroup] is the one with its group.
	TrafficNode = "muster.node"
)

// While somebody watches a group, a sample of its data planes counts requests too. That is no part of a revision. An
// Envoy gets the layer [TrafficLayer] with a TTL, and an embedded gateway a notice.
const (
	// TrafficNotices is the client feature of a data plane that takes responses of [TrafficNoticeType].
	TrafficNotices = "muster.traffic_notices"
	// TrafficNoticeType has no resources, and nobody subscribes to it. A response of it is not acknowledged, and
	// asks the data plane to count requests for [TrafficLease].
	TrafficNoticeType = TypePrefix + "muster.v1.TrafficWatch"
	// TrafficLease is how long each program keeps a watch that is not renewed.
	TrafficLease = 25 * time.Second
)

// MaxTrafficRoute is the longest result of [TrafficRoute], in bytes.
const MaxTrafficRoute = 256

// TrafficRoute returns what the requests of a route are counted under. It takes names, or the ids of objects
// without one, because xDS has those anyway. The service may be empty.
func TrafficRoute(service, route string) string {
	if service != "" {
		route = service + "/" + route
	}
	return strings.ToValidUTF8(route[:min(len(route), MaxTrafficRoute)], "")
}

// TrafficBounds returns the upper bounds of RouteTraffic.latency in milliseconds, without the last, infinite one.
func TrafficBounds() [11]float64 {
	return [...]float64{5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10000}
}

// sampleSize is about how many data planes of one side count requests, at most.
const sampleSize = 200

// Sample is the share of a side's data planes that count requests: one in so many.
type Sample uint32

// SampleOf returns the sample for a side with n data planes.
func SampleOf(n int) Sample { return Sample(max(1, (n+sampleSize-1)/sampleSize)) }

// Draw returns the number that places a node in samples. It is not 0.
func Draw(node string) uint32 {
	sum := sha256.Sum256([]byte(node))
	return max(1, binary.BigEndian.Uint32(sum[:]))
}

// Has reports whether a node is in the sample. Each rollout has other nodes.
func (s Sample) Has(rollout uint64, draw uint32) bool {
	return s != 0 && (uint64(draw)+rollout)%uint64(s) == 0
}

// Bytes encodes the sample for a Manifest.
func (s Sample) Bytes() []byte { return binary.BigEndian.AppendUint32(nil, uint32(s)) }

// ParseSample is the inverse of Bytes. It returns an empty sample for other input.
func ParseSample(b []byte) Sample {
	if len(b) != 4 {
		return 0
	}
	return Sample(binary.BigEndian.Uint32(b))
}
