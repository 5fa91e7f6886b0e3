package compile

import (
	"strconv"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	previoushostsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/retry/host/previous_hosts/v3"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// defaultRetries is how many further tries a request may have. In API7 it is every node
// but one. That would change the cluster, and with it every connection, whenever a node
// comes or goes.
const defaultRetries = 3

func retriesOf(u *musterv1.Upstream) uint32 {
	if u.Retries == nil {
		return defaultRetries
	}
	return uint32(max(0, u.GetRetries()))
}

// retryPolicy sends a request to another node if it surely did not reach the first, or got one of
// the statuses. It does not hold the number of retries: Envoy replaces a changed cluster, whose
// connections and resolved names are lost.
func retryPolicy(statuses []int32) *routev3.RetryPolicy {
	policy := &routev3.RetryPolicy{
		RetryOn:    "connect-failure,refused-stream,reset-before-request",
		NumRetries: wrapperspb.UInt32(defaultRetries),
		RetryHostPredicate: []*routev3.RetryPolicy_RetryHostPredicate{{
			Name:       "envoy.retry_host_predicates.previous_hosts",
			ConfigType: &routev3.RetryPolicy_RetryHostPredicate_TypedConfig{TypedConfig: packed(&previoushostsv3.PreviousHostsPredicate{})},
		}},
		HostSelectionRetryMaxAttempts: 5,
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
func retriesHeader(u *musterv1.Upstream) []*corev3.HeaderValueOption {
	if retriesOf(u) == defaultRetries {
		return nil
	}
	return []*corev3.HeaderValueOption{{
		Header:       &corev3.HeaderValue{Key: "x-envoy-max-retries", Value: strconv.FormatUint(uint64(retriesOf(u)), 10)},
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
func limitIdle(action *routev3.RouteAction, u *musterv1.Upstream, idle time.Duration) {
	nodes := 0
	for _, n := range u.GetNodes() {
		if weight(n) > 0 {
			nodes++
		}
	}
	tries := time.Duration(min(retriesOf(u), 99)) + 1 // of a year at most, so that the product fits
	if nodes < 2 || tries == 1 {
		action.IdleTimeout = durationpb.New(idle)
		return
	}
	action.IdleTimeout = durationpb.New(idle * tries)
	// Of this policy Envoy takes the timeout alone, for the cluster has one.
	action.RetryPolicy = &routev3.RetryPolicy{PerTryIdleTimeout: durationpb.New(idle)}
}
