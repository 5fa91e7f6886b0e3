package compile

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	matcherconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/matcher/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	httpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// API7's defaults of health checks.
var (
	defaultHealthyStatuses          = []int32{200, 302}
	defaultUnhealthyStatuses        = []int32{429, 404, 500, 501, 502, 503, 504, 505}
	defaultPassiveUnhealthyStatuses = []int32{429, 500, 503}
)

const (
	defaultHTTPFailures = 5
	defaultTCPFailures  = 2
	defaultSuccesses    = 2
	// ejectionTime keeps a node that passive checks ejected out until an active
	// check succeeds, which is what brings it back.
	ejectionTime = 24 * time.Hour
)

// checks sets active and passive health checks.
func (u *upstream) checks(cluster *clusterv3.Cluster, options *httpv3.HttpProtocolOptions) {
	if u.GetChecks() == nil {
		return
	}
	if u.GetChecks().GetActive() == nil {
		u.problem(resource.CodeRequired, "checks.active", "passive checks need an active check, which marks nodes healthy again", "add checks.active")
		return
	}
	// Like API7, and unlike Envoy by default: nodes that fail are not used while
	// any other is healthy, and all are when none is.
	cluster.CommonLbConfig = &clusterv3.Cluster_CommonLbConfig{HealthyPanicThreshold: &typev3.Percent{Value: 1}}
	// Envoy by default sends to a node that was taken away until it fails a check.
	cluster.IgnoreHealthOnHostRemoval = true
	u.active(cluster, u.GetChecks().GetActive())
	if p := u.GetChecks().GetPassive(); p != nil {
		u.passive(cluster, options, p)
	}
}

func (u *upstream) active(cluster *clusterv3.Cluster, a *musterv1.ActiveCheck) {
	healthy, unhealthy := a.GetHealthy(), a.GetUnhealthy()
	check := &corev3.HealthCheck{
		Timeout:           durationpb.New(seconds(a.GetTimeout(), time.Second)),
		Interval:          durationpb.New(seconds(healthy.GetInterval(), time.Second)),
		UnhealthyInterval: durationpb.New(seconds(unhealthy.GetInterval(), time.Second)),
		// Envoy's default for idle clusters is 60 s.
		NoTrafficInterval:  durationpb.New(seconds(healthy.GetInterval(), time.Second)),
		HealthyThreshold:   wrapperspb.UInt32(successes(healthy)),
		UnhealthyThreshold: wrapperspb.UInt32(failures(a.GetType(), unhealthy)),
	}
	switch a.GetType() {
	case "", "http", "https":
		check.HealthChecker = &corev3.HealthCheck_HttpHealthCheck_{HttpHealthCheck: u.httpCheck(a)}
	case "tcp":
		check.HealthChecker = &corev3.HealthCheck_TcpHealthCheck_{TcpHealthCheck: &corev3.HealthCheck_TcpHealthCheck{}}
	default:
		u.problem(resource.CodeInvalid, "checks.active.type", fmt.Sprintf("the check type %q does not exist", a.GetType()), "http, https or tcp")
	}
	cluster.HealthChecks = []*corev3.HealthCheck{check}
}

func (u *upstream) httpCheck(a *musterv1.ActiveCheck) *corev3.HealthCheck_HttpHealthCheck {
	check := &corev3.HealthCheck_HttpHealthCheck{
		Host:             u.probeHost(a),
		Path:             a.GetHttpPath(),
		ExpectedStatuses: expectedStatuses(a.GetHealthy().GetHttpStatuses(), a.GetUnhealthy().GetHttpStatuses()),
		// Without it any other status makes a node unhealthy at once.
		RetriableStatuses: []*typev3.Int64Range{{Start: 100, End: 600}},
	}
	if check.Path == "" {
		check.Path = "/"
	}
	if resource.ProbeOf(u.Upstream).HTTP2 {
		check.CodecClientType = typev3.CodecClientType_HTTP2
	}
	for i, h := range a.GetReqHeaders() {
		name, value, found := strings.Cut(h, ":")
		if !found || strings.TrimSpace(name) == "" {
			u.problem(resource.CodeInvalid, fmt.Sprintf("checks.active.req_headers[%d]", i), "not a valid header", "for example \"User-Agent: probe\"")
			continue
		}
		check.RequestHeadersToAdd = append(check.RequestHeadersToAdd, &corev3.HeaderValueOption{
			Header:       &corev3.HeaderValue{Key: strings.TrimSpace(name), Value: strings.ReplaceAll(strings.TrimSpace(value), "%", "%%")},
			AppendAction: corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD,
		})
	}
	return check
}

// failures is Envoy's one count of consecutive failures, where API7 has one for each kind.
func failures(kind string, t *musterv1.UnhealthyThreshold) uint32 {
	if t == nil {
		t = &musterv1.UnhealthyThreshold{}
	}
	if kind == "tcp" {
		return count(t.TcpFailures, defaultTCPFailures)
	}
	return count(t.HttpFailures, defaultHTTPFailures)
}

// passive makes Envoy eject nodes by the answers to ordinary requests.
func (u *upstream) passive(cluster *clusterv3.Cluster, options *httpv3.HttpProtocolOptions, p *musterv1.PassiveCheck) {
	t := p.GetUnhealthy()
	if t == nil {
		t = &musterv1.UnhealthyThreshold{}
	}
	http, tcp := count(t.HttpFailures, defaultHTTPFailures), count(t.TcpFailures, defaultTCPFailures)
	if p.GetType() == "tcp" {
		http = 0
	}
	outlier := &clusterv3.OutlierDetection{
		Consecutive_5Xx:                    wrapperspb.UInt32(http),
		SplitExternalLocalOriginErrors:     true,
		ConsecutiveLocalOriginFailure:      wrapperspb.UInt32(tcp),
		MaxEjectionPercent:                 wrapperspb.UInt32(100),
		BaseEjectionTime:                   durationpb.New(ejectionTime),
		MaxEjectionTime:                    durationpb.New(ejectionTime),
		EnforcingSuccessRate:               wrapperspb.UInt32(0),
		EnforcingLocalOriginSuccessRate:    wrapperspb.UInt32(0),
		EnforcingConsecutiveGatewayFailure: wrapperspb.UInt32(0),
	}
	if http == 0 {
		outlier.Consecutive_5Xx, outlier.EnforcingConsecutive_5Xx = nil, wrapperspb.UInt32(0)
	}
	if tcp == 0 {
		outlier.ConsecutiveLocalOriginFailure, outlier.EnforcingConsecutiveLocalOriginFailure = nil, wrapperspb.UInt32(0)
	}
	cluster.OutlierDetection = outlier
	statuses := t.GetHttpStatuses()
	if len(statuses) == 0 {
		statuses = defaultPassiveUnhealthyStatuses
	}
	options.OutlierDetection = &httpv3.HttpProtocolOptions_OutlierDetection{ErrorMatcher: statusIn(statuses)}
}

// breaker keeps requests from nodes that fail, be there others or not.
func (u *upstream) breaker(cluster *clusterv3.Cluster, options *httpv3.HttpProtocolOptions) {
	b := u.tuning.Breaker
	if b == nil {
		return
	}
	cluster.CommonLbConfig = &clusterv3.Cluster_CommonLbConfig{HealthyPanicThreshold: &typev3.Percent{}}
	cluster.OutlierDetection = &clusterv3.OutlierDetection{
		Consecutive_5Xx:                        wrapperspb.UInt32(b.Failures),
		Interval:                               durationpb.New(time.Second),
		BaseEjectionTime:                       durationpb.New(2 * time.Second),
		MaxEjectionTime:                        durationpb.New(b.Longest),
		MaxEjectionPercent:                     wrapperspb.UInt32(100),
		SplitExternalLocalOriginErrors:         true,
		EnforcingSuccessRate:                   wrapperspb.UInt32(0),
		EnforcingLocalOriginSuccessRate:        wrapperspb.UInt32(0),
		EnforcingConsecutiveGatewayFailure:     wrapperspb.UInt32(0),
		EnforcingConsecutiveLocalOriginFailure: wrapperspb.UInt32(0),
	}
	options.OutlierDetection = &httpv3.HttpProtocolOptions_OutlierDetection{ErrorMatcher: statusIn(b.Statuses)}
}

// statusIn matches answers with one of the statuses.
func statusIn(statuses []int32) *matcherconfigv3.MatchPredicate {
	names := make([]string, len(statuses))
	for i, s := range sortedStatuses(statuses) {
		names[i] = strconv.Itoa(int(s))
	}
	return &matcherconfigv3.MatchPredicate{Rule: &matcherconfigv3.MatchPredicate_HttpResponseHeadersMatch{
		HttpResponseHeadersMatch: &matcherconfigv3.HttpHeadersMatch{Headers: []*routev3.HeaderMatcher{{
			Name:                 ":status",
			HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: oneOf(names)},
		}}},
	}}
}

// expectedStatuses are all statuses but the unhealthy ones. In API7 a status in neither list
// changes nothing; Envoy knows only healthy and unhealthy.
func expectedStatuses(healthy, unhealthy []int32) []*typev3.Int64Range {
	if len(healthy) == 0 {
		healthy = defaultHealthyStatuses
	}
	if len(unhealthy) == 0 {
		unhealthy = defaultUnhealthyStatuses
	}
	var out []*typev3.Int64Range
	start := int64(100)
	upTo := func(end int64) {
		if start < end {
			out = append(out, &typev3.Int64Range{Start: start, End: end})
		}
		start = end + 1
	}
	for _, s := range sortedStatuses(unhealthy) {
		if !slices.Contains(healthy, s) {
			upTo(int64(s))
		}
	}
	upTo(600)
	return out
}

func sortedStatuses(statuses []int32) []int32 {
	sorted := slices.Clone(statuses)
	slices.Sort(sorted)
	return slices.Compact(sorted)
}

func successes(t *musterv1.HealthyThreshold) uint32 {
	if t == nil {
		return defaultSuccesses
	}
	return max(1, count(t.Successes, defaultSuccesses))
}

// count is a threshold or its default when absent.
func count(n *int32, fallback uint32) uint32 {
	if n == nil {
		return fallback
	}
	return uint32(max(0, *n))
}
