package compile

import (
	"math"
	"slices"
	"strconv"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	previoushostsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/retry/host/previous_hosts/v3"
	previousprioritiesv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/retry/priority/previous_priorities/v3"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/internal/discovery"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// defaultRetries and mostDefaultRetries bound the retries of an upstream that sets none.
	defaultRetries     = 3
	mostDefaultRetries = 31
	// mostPicks bounds picksOf.
	mostPicks = 1 << 16
	// retryBuffer is how much of a request's body a data plane keeps to send it again.
	retryBuffer = 8 << 20
)

// retriesOf returns how many retries a request may have. APISIX's default is enough to try every
// node. Here it grows in steps, so that routes seldom change when a node comes or goes.
func retriesOf(u *musterv1.Upstream) uint32 {
	if u.Retries != nil {
		return uint32(max(0, u.GetRetries()))
	}
	retries := uint32(defaultRetries)
	for needed := retriesForAll(tierSizes(u)); int(retries) < needed && retries < mostDefaultRetries; {
		retries = 2*retries + 1
	}
	return retries
}

// retriesForAll returns how many retries Envoy needs to try every node. It gives each priority as many
// tries as the first has nodes, then starts over.
func retriesForAll(sizes []int) int {
	if len(sizes) == 0 {
		return 0
	}
	rounds := (slices.Max(sizes) + sizes[0] - 1) / sizes[0]
	return rounds*sizes[0]*len(sizes) - 1
}

// tierSizes returns how many nodes get requests at each priority, highest first.
func tierSizes(u *musterv1.Upstream) []int {
	counts := map[int32]int{}
	for _, n := range u.GetNodes() {
		if weight(n) > 0 {
			counts[n.GetPriority()]++
		}
	}
	var sizes []int
	for _, priority := range priorities(u.GetNodes()) {
		if counts[priority] > 0 {
			sizes = append(sizes, counts[priority])
		}
	}
	return sizes
}

// picksOf returns how often Envoy may ask its balancer for a node that the request has not tried.
// A light node's turn comes only after many turns of the heavy ones. The number is the same for
// usual weights, because a change of it replaces the cluster.
func picksOf(u *musterv1.Upstream) int64 {
	lightest, heaviest := int64(math.MaxInt64), int64(0)
	for _, n := range u.GetNodes() {
		if w := int64(weight(n)); w > 0 {
			lightest, heaviest = min(lightest, w), max(heaviest, w)
		}
	}
	picks := int64(2048)
	for picks < 16*(heaviest/lightest) && picks < mostPicks {
		picks *= 2
	}
	return picks
}

// backupsOf makes retries move to the next priority, nil for an upstream with one priority.
func backupsOf(u *musterv1.Upstream) *routev3.RetryPolicy_RetryPriority {
	sizes := tierSizes(u)
	if u.GetDiscoveryType() == discovery.DNS {
		sizes = []int{2, 2} // SRV records may have backups, which then get half of the default's four tries
	}
	if len(sizes) < 2 {
		return nil
	}
	return &routev3.RetryPolicy_RetryPriority{
		Name: "envoy.retry_priorities.previous_priorities",
		ConfigType: &routev3.RetryPolicy_RetryPriority_TypedConfig{
			TypedConfig: packed(&previousprioritiesv3.PreviousPrioritiesConfig{UpdateFrequency: int32(sizes[0])}),
		},
	}
}

// bodyBufferOf returns how much of a body a route keeps, nil for Envoy's default of 1 MiB. needed is
// set by plugins that refuse longer bodies. A single IP address has no other node to retry on.
func bodyBufferOf(u *routeUpstream, needed *wrapperspb.UInt64Value) *wrapperspb.UInt64Value {
	if needed != nil || u.retries == 0 || (!u.several && !u.named) {
		return needed
	}
	return wrapperspb.UInt64(retryBuffer)
}

// retryPolicy sends a request to another node if it surely did not reach the first, or got one of
// the upstream's retry_statuses. It does not hold the number of retries: Envoy replaces a changed
// cluster, whose connections and resolved names are lost.
func retryPolicy(u *musterv1.Upstream) *routev3.RetryPolicy {
	statuses := u.GetRetryStatuses()
	policy := &routev3.RetryPolicy{
		RetryOn:    "connect-failure,refused-stream,reset-before-request",
		NumRetries: wrapperspb.UInt32(defaultRetries),
		RetryHostPredicate: []*routev3.RetryPolicy_RetryHostPredicate{{
			Name:       "envoy.retry_host_predicates.previous_hosts",
			ConfigType: &routev3.RetryPolicy_RetryHostPredicate_TypedConfig{TypedConfig: packed(&previoushostsv3.PreviousHostsPredicate{})},
		}},
		HostSelectionRetryMaxAttempts: picksOf(u),
		RetryPriority:                 backupsOf(u),
	}
	if len(statuses) > 0 {
		policy.RetryOn += ",retriable-status-codes"
	}
	for _, status := range statuses {
		policy.RetriableStatusCodes = append(policy.RetriableStatusCodes, uint32(status))
	}
	return policy
}

// retriesHeader overrides the policy's number of retries. Envoy's router removes it.
func retriesHeader(u *routeUpstream) []*corev3.HeaderValueOption {
	if u.retries == defaultRetries {
		return nil
	}
	return []*corev3.HeaderValueOption{{
		Header:       &corev3.HeaderValue{Key: "x-envoy-max-retries", Value: strconv.FormatUint(uint64(u.retries), 10)},
		AppendAction: corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD,
	}}
}

// resendHeader also retries requests that may have reached a node, unless their methods do
// harm when repeated. A retry policy cannot tell methods apart, so Envoy's router reads this
// header, adds its conditions to the policy and removes it. It ignores unknown conditions.
func resendHeader() *corev3.HeaderValueOption {
	return &corev3.HeaderValueOption{
		Header:       &corev3.HeaderValue{Key: "x-envoy-retry-on", Value: "%CEL(request.method in ['POST', 'PATCH', 'LOCK'] ? 'none' : 'reset')%"},
		AppendAction: corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD,
	}
}

// limitIdle bounds how long a request may be idle. With retries each try has that time, and
// the request has time for all of them.
func limitIdle(action *routev3.RouteAction, u *routeUpstream, idle time.Duration) {
	tries := time.Duration(min(u.retries, 99)) + 1 // of a year at most, so that the product fits
	if !u.balanced || tries == 1 {
		action.IdleTimeout = durationpb.New(idle)
		return
	}
	action.IdleTimeout = durationpb.New(idle * tries)
	// Of this policy Envoy takes the timeout alone, for the cluster has one.
	action.RetryPolicy = &routev3.RetryPolicy{PerTryIdleTimeout: durationpb.New(idle)}
}
