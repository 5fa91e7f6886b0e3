package gateway

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	previoushostsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/retry/host/previous_hosts/v3"
	previousprioritiesv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/retry/priority/previous_priorities/v3"

	"github.com/musterhq/muster/dataplane/gateway/internal/http1"
)

// retryPolicy is a compiled RetryPolicy.
type retryPolicy struct {
	on            map[string]bool
	statuses      []uint32
	retries       int
	perTry        time.Duration // until the response begins; in a route's policy only
	perTryIdle    time.Duration // without progress; in a route's policy only
	base, longest time.Duration // of the back-off
	otherHost     bool          // avoid hosts already tried, also by moving to a lower priority
}

// retryConditions are the conditions that the gateway supports.
var retryConditions = []string{
	"5xx", "gateway-error", "reset", "reset-before-request", "connect-failure", "refused-stream", "retriable-4xx",
	"retriable-status-codes", "envoy-ratelimited",
	"cancelled", "deadline-exceeded", "internal", "resource-exhausted", "unavailable", // of gRPC
}

func newRetryPolicy(m *routev3.RetryPolicy) (*retryPolicy, error) {
	if m == nil {
		return nil, nil
	}
	p := &retryPolicy{
		on: map[string]bool{}, statuses: m.GetRetriableStatusCodes(), retries: 1,
		perTry: m.GetPerTryTimeout().AsDuration(), perTryIdle: m.GetPerTryIdleTimeout().AsDuration(),
		base: 25 * time.Millisecond, longest: 250 * time.Millisecond,
	}
	for c := range strings.SplitSeq(m.GetRetryOn(), ",") {
		if c = strings.TrimSpace(c); c == "" {
			continue
		}
		if !slices.Contains(retryConditions, c) {
			return nil, fmt.Errorf("retry_on: %q is not supported", c)
		}
		p.on[c] = true
	}
	if m.GetNumRetries() != nil {
		p.retries = int(m.GetNumRetries().GetValue())
	}
	if b := m.GetRetryBackOff(); b != nil {
		p.base = b.GetBaseInterval().AsDuration()
		p.longest = 10 * p.base
		if b.GetMaxInterval() != nil {
			p.longest = b.GetMaxInterval().AsDuration()
		}
		if p.base <= 0 || p.longest < p.base {
			return nil, errors.New("retry_back_off: the intervals are out of order")
		}
	}
	for _, predicate := range m.GetRetryHostPredicate() {
		if !predicate.GetTypedConfig().MessageIs((*previoushostsv3.PreviousHostsPredicate)(nil)) {
			return nil, fmt.Errorf("retry_host_predicate %q is not supported", predicate.GetName())
		}
		p.otherHost = true
	}
	if priority := m.GetRetryPriority(); priority != nil && !priority.GetTypedConfig().MessageIs((*previousprioritiesv3.PreviousPrioritiesConfig)(nil)) {
		return nil, fmt.Errorf("retry_priority %q is not supported", priority.GetName())
	}
	return p, nil
}

// onlyResets is the policy of a resendable request if neither cluster nor route has one.
var onlyResets = &retryPolicy{retries: 1, base: 25 * time.Millisecond, longest: 250 * time.Millisecond}

// readRetryHeaders reads and removes the headers by which a route configuration adjusts the
// retry policy for one request.
func (x *exchange) readRetryHeaders() {
	const on, most = "X-Envoy-Retry-On", "X-Envoy-Max-Retries"
	for condition := range strings.SplitSeq(http1.FirstValue(x.in.Header, on), ",") {
		x.resendable = x.resendable || strings.TrimSpace(condition) == "reset"
	}
	x.retries = -1
	if values := x.in.Header[most]; len(values) > 0 {
		if n, err := strconv.Atoi(values[0]); err == nil {
			x.retries = n
		}
		delete(x.in.Header, most)
	}
	delete(x.in.Header, on)
}

// maxRetries returns the number of retries that the request may have.
func (x *exchange) maxRetries(p *retryPolicy) int {
	if x.retries >= 0 {
		return x.retries
	}
	return p.retries
}

// retryPolicy returns the cluster's or else the route's, as in Envoy.
func (x *exchange) retryPolicy() *retryPolicy {
	switch {
	case x.cluster.cfg.retry != nil:
		return x.cluster.cfg.retry
	case x.route.forward.retry == nil && x.resendable:
		return onlyResets
	}
	return x.route.forward.retry
}

// backOff returns the wait before a retry: random, up to a limit that grows exponentially.
func (p *retryPolicy) backOff(attempt int) time.Duration {
	bound := min(p.base<<min(attempt, 16), p.longest)
	return time.Duration(rand.Int64N(int64(bound)))
}

// shouldRetry reports whether to retry after an outcome. A resendable request is retried
// even if it may have reached the host.
func (p *retryPolicy) shouldRetry(o *outcome, resendable bool) bool {
	switch {
	case p == nil:
		return false
	case resendable && o.failure != nil && slices.Contains([]error{errConnect, errTimeout, errRefused, errReset, errPerTry}, o.failure):
		return true
	case errors.Is(o.failure, errConnect), errors.Is(o.failure, errTimeout):
		return p.on["connect-failure"] || p.on["5xx"] || p.on["gateway-error"] || p.on["reset"] || p.on["reset-before-request"]
	case o.failure == errRefused:
		return p.on["refused-stream"] || p.on["5xx"] || p.on["reset"] || p.on["reset-before-request"]
	case o.failure == errReset:
		return p.on["reset"] || p.on["5xx"] || p.on["gateway-error"] || p.on["reset-before-request"] && !o.sent.Load()
	case o.failure == errPerTry:
		return p.on["5xx"] || p.on["gateway-error"] || p.on["reset"] || p.on["reset-before-request"] && !o.sent.Load()
	case o.failure != nil:
		return false
	}
	status := o.resp.StatusCode
	switch {
	case p.on["5xx"] && status >= 500:
		return true
	case p.on["gateway-error"] && (status == 502 || status == 503 || status == 504):
		return true
	case p.on["retriable-4xx"] && status == http.StatusConflict:
		return true
	case p.on["retriable-status-codes"] && slices.Contains(p.statuses, uint32(status)):
		return true
	case p.on["envoy-ratelimited"] && o.resp.Header.Get("X-Envoy-Ratelimited") != "":
		return true
	}
	return p.shouldRetryGRPC(http1.FirstValue(o.resp.Header, "Grpc-Status"))
}

// shouldRetryGRPC decides by the gRPC status, which is in the headers of a response without
// messages.
func (p *retryPolicy) shouldRetryGRPC(status string) bool {
	if status == "" {
		return false
	}
	condition := map[string]string{
		"1": "cancelled", "4": "deadline-exceeded", "13": "internal", "8": "resource-exhausted", "14": "unavailable",
	}[status]
	return condition != "" && p.on[condition]
}
