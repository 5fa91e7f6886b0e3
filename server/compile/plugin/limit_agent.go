package plugin

import (
	"maps"
	"slices"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	extprocv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/ext_proc/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/wire"
)

// Envoy has only token buckets, one for each listener. So its agent counts a local limit-count in fixed windows, and the buckets
// count only the requests that the agent has not. The filter makes no call as it is compiled: only an agent gives its Envoy [WindowsCall].

// tokenBucket is the window_type of a limit that no agent counts.
const tokenBucket = "token_bucket"

// windowsFilter is on for all routes while a consumer has a local limit.
func windowsFilter() Filter {
	idle := processor()
	idle.ProcessingMode.RequestHeaderMode = extprocv3.ProcessingMode_SKIP
	ofConsumer := &extprocv3.ExtProcPerRoute{Override: &extprocv3.ExtProcPerRoute_Overrides{Overrides: &extprocv3.ExtProcOverrides{
		GrpcInitialMetadata: []*corev3.HeaderValue{{Key: wire.GlobalStep + wire.LimitWindows, Value: wire.WindowsID}},
	}}}
	return Filter{Name: wire.LimitWindows, twin: GlobalPrefix + wire.LimitWindows, Common: ofConsumer, Config: idle}
}

// IsWindowsFilter reports whether a filter is the one in which agents count local limits, or its twin.
func IsWindowsFilter(name string) bool {
	return strings.TrimPrefix(name, GlobalPrefix) == wire.LimitWindows
}

// WindowsCall returns the configuration with which that filter calls the agent.
func WindowsCall() proto.Message { return processor() }

// countInWindows has agents count a local limit-count, unless it is a token bucket or its key has a variable that they lack.
// It returns the limit, for its buckets.
func (o *Output) countInWindows(config Config) limitCountConfig {
	c := limitCountOf(config)
	counters, unknown := sharedCounters(config, o.owner.String())
	if c.windowed = c.WindowType != tokenBucket && unknown == nil; !c.windowed {
		return c
	}
	limit := wire.Limit{Policy: wire.PolicyLocal, Counters: counters, RejectedCode: c.RejectedCode, RejectedText: c.RejectedText, ShowQuota: c.Shown}
	if o.global() && !o.claim(c.textClaim()) {
		limit.RejectedText = ""
	}
	id, filter := wire.WindowsID+o.owner.String(), o.filter(wire.LimitWindows)
	if o.own != nil {
		filter = ownLimitCount
		o.need(wire.LimitWindows)
	} else {
		limit.OfRoute = !o.global()
		o.addStep(filter, wire.LimitWindows, id, failOpen)
	}
	for i := range counters { // a group name joins only the limits of one filter
		counters[i].Name = filter + "/" + counters[i].Name
	}
	o.deliver("limit-count", id, limit)
	return c
}

// WithoutWindows returns the typed_per_filter_config for a route that responds itself. Such a route has no descriptors, so its own limit
// does not count the request, and the agent must not either.
func WithoutWindows(perFilter map[string]*anypb.Any) map[string]*anypb.Any {
	if perFilter[wire.LimitWindows] != nil {
		perFilter = maps.Clone(perFilter) // routes may share it
		delete(perFilter, wire.LimitWindows)
	}
	return perFilter
}

// namePrefix begins the name of a limit's counter. It tells embedded gateways to count a token bucket as one.
func (c limitCountConfig) namePrefix() string {
	if c.WindowType == tokenBucket {
		return wire.RateCounterPrefix + tokenBucket + "/"
	}
	return ""
}

// unlessWindowed returns actions whose descriptor matches no bucket if an agent has counted the request in the bucket's place.
func (c limitCountConfig) unlessWindowed(actions []*routev3.RateLimit_Action) []*routev3.RateLimit_Action {
	if !c.windowed {
		return actions
	}
	return append(slices.Clip(actions), &routev3.RateLimit_Action{ActionSpecifier: &routev3.RateLimit_Action_RequestHeaders_{
		RequestHeaders: &routev3.RateLimit_Action_RequestHeaders{HeaderName: wire.WindowedHeader, DescriptorKey: "w", SkipIfAbsent: true},
	}})
}
