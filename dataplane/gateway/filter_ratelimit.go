package gateway

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	localratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/local_ratelimit/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/wire"
)

var rateLimitType = filterType{
	config: (*localratelimitv3.LocalRateLimit)(nil),
	fields: `
envoy.extensions.filters.http.local_ratelimit.v3.LocalRateLimit: stat_prefix status token_bucket filter_enabled filter_enforced descriptors enable_x_ratelimit_headers rate_limits max_dynamic_descriptors always_consume_default_token_bucket response_headers_to_add
envoy.extensions.common.ratelimit.v3.LocalRateLimitDescriptor: entries token_bucket
envoy.extensions.common.ratelimit.v3.RateLimitDescriptor.Entry: key value
`,
	newFilter: func(g *Gateway, m proto.Message, previous httpFilter) (httpFilter, error) {
		limits := m.(*localratelimitv3.LocalRateLimit)
		return newRateLimitFilter(limits, predecessor(previous, limits.GetStatPrefix()), g.now)
	},
}

// predecessor finds the filter whose buckets live on, nil if there is none. Among the several of a
// composite it is the one with the name.
func predecessor(previous httpFilter, name string) *rateLimitFilter {
	switch f := previous.(type) {
	case *rateLimitFilter:
		return f
	case *matchedFilter:
		return predecessor(f.choice.matcher.none.filter, name)
	case filterSequence:
		for _, one := range f {
			if limits, ok := one.(*rateLimitFilter); ok && limits.name == name {
				return limits
			}
		}
	}
	return nil
}

// rateLimitFilter counts requests in token buckets, by the descriptors that the
// route's rate_limits (or the filter's own) make of a request.
type rateLimitFilter struct {
	name     string // its stat_prefix
	status   int
	added    mutations // to refusals
	headers  bool      // add x-ratelimit-* headers to responses
	defaults *bucket
	always   bool // the default bucket also counts requests that match a descriptor
	limits   []rateLimit
	fixed    map[string]*bucket // by descriptor key
	// Descriptors with entries that match any value, by the descriptor key with those
	// values empty. Each of shapes is a set of such entries, as bits.
	wildcard map[string]*wildcardDescriptors
	shapes   []uint64
}

// The default of max_dynamic_descriptors.
const defaultDynamicDescriptors = 20

func newRateLimitFilter(m *localratelimitv3.LocalRateLimit, old *rateLimitFilter, now func() time.Time) (*rateLimitFilter, error) {
	if err := enforcedAlways(m); err != nil {
		return nil, err
	}
	f := &rateLimitFilter{
		name:    m.GetStatPrefix(),
		status:  int(m.GetStatus().GetCode()),
		headers: m.GetEnableXRatelimitHeaders() != 0,
		always:  m.GetAlwaysConsumeDefaultTokenBucket() == nil || m.GetAlwaysConsumeDefaultTokenBucket().GetValue(),
		fixed:   map[string]*bucket{}, wildcard: map[string]*wildcardDescriptors{},
	}
	if f.status < 400 {
		f.status = http.StatusTooManyRequests
	}
	if old == nil {
		old = &rateLimitFilter{}
	}
	var err error
	if f.added, err = newHeaderOptions(nil, m.GetResponseHeadersToAdd()); err != nil {
		return nil, fmt.Errorf("response_headers_to_add: %w", err)
	}
	if f.limits, err = newRateLimits(m.GetRateLimits()); err != nil {
		return nil, err
	}
	if m.GetTokenBucket() != nil {
		if f.defaults, err = newBucket(m.GetTokenBucket(), now); err != nil {
			return nil, fmt.Errorf("token_bucket: %w", err)
		}
		f.defaults = carryOver(old.defaults, f.defaults)
	}
	capacity := defaultDynamicDescriptors
	if m.GetMaxDynamicDescriptors() != nil {
		capacity = int(m.GetMaxDynamicDescriptors().GetValue())
	}
	for i, d := range m.GetDescriptors() {
		if err := f.addDescriptor(d, old, capacity, now); err != nil {
			return nil, fmt.Errorf("descriptors[%d]: %w", i, err)
		}
	}
	return f, nil
}

// enforcedAlways refuses limits that apply to a share of the requests.
func enforcedAlways(m *localratelimitv3.LocalRateLimit) error {
	for name, f := range map[string]interface {
		GetDefaultValue() *typev3.FractionalPercent
	}{"filter_enabled": m.GetFilterEnabled(), "filter_enforced": m.GetFilterEnforced()} {
		v := f.GetDefaultValue()
		if v == nil || float64(v.GetNumerator()) < denominator(v) {
			return fmt.Errorf("%s: only 100%% is supported", name)
		}
	}
	return nil
}

func denominator(p *typev3.FractionalPercent) float64 {
	switch p.GetDenominator() {
	case typev3.FractionalPercent_TEN_THOUSAND:
		return 10_000
	case typev3.FractionalPercent_MILLION:
		return 1_000_000
	}
	return 100
}

func (f *rateLimitFilter) addDescriptor(d *ratelimitv3.LocalRateLimitDescriptor, old *rateLimitFilter, capacity int, now func() time.Time) error {
	if n := len(d.GetEntries()); n == 0 || n > maxEntries {
		return fmt.Errorf("it has %d entries, 1 to %d are supported", n, maxEntries)
	}
	var entries []descriptorEntry
	var shape uint64
	for i, e := range d.GetEntries() {
		entries = append(entries, descriptorEntry{key: e.GetKey(), value: e.GetValue()})
		if e.GetValue() == "" {
			shape |= 1 << i
		}
	}
	key := descriptorKey(entries)
	if _, ok := f.fixed[key]; ok || f.wildcard[key] != nil {
		return errors.New("it is listed twice")
	}
	model, err := newBucket(d.GetTokenBucket(), now)
	if err != nil {
		return err
	}
	if wire.IsLimitCount(f.name, entries[0].value) {
		model.window = d.GetTokenBucket().GetFillInterval().AsDuration()
	}
	if shape == 0 {
		f.fixed[key] = carryOver(old.fixed[key], model)
		return nil
	}
	if !slices.Contains(f.shapes, shape) {
		f.shapes = append(f.shapes, shape)
	}
	if o := old.wildcard[key]; o != nil && o.model.same(model) {
		f.wildcard[key] = o.withCapacity(capacity)
		return nil
	}
	f.wildcard[key] = newWildcardDescriptors(model, capacity)
	return nil
}

// maxEntries bounds the entries of a descriptor.
const maxEntries = 16

// carryOver returns the old bucket if the new one has the same size and rate, so that
// other changes do not refill it.
func carryOver(old, b *bucket) *bucket {
	if old != nil && old.same(b) {
		return old
	}
	return b
}

func (f *rateLimitFilter) begin(any) activeFilter { return &rateLimitRequest{filter: f} }

type rateLimitRequest struct {
	filter  *rateLimitFilter
	matched []*bucket // the lowest rate first
	// The response's headers describe one of these: the first of each kind, or the one that has refused the request.
	bucket *bucket
	window quota // what the request has left of a fixed window; zero without one
}

func (r *rateLimitRequest) request(x *exchange) *reply {
	r.matched = r.filter.match(x)
	for _, b := range r.matched {
		if b.window == 0 {
			continue
		}
		window, allowed := b.takeInWindow()
		if r.window.limit == 0 || !allowed {
			r.window = window
		}
		if !allowed {
			return r.refusal(x)
		}
	}
	if x.limits.postpone(r) {
		return nil
	}
	return r.takeTokens(x)
}

// takeTokens takes a token from each token bucket that applies.
func (r *rateLimitRequest) takeTokens(x *exchange) *reply {
	for _, b := range r.matched {
		if b.window > 0 {
			continue
		}
		allowed := b.take()
		if r.bucket == nil || !allowed {
			r.bucket = b
		}
		if !allowed {
			return r.refusal(x)
		}
	}
	f := r.filter
	if f.defaults == nil || len(r.matched) > 0 && !f.always {
		return nil
	}
	allowed := f.defaults.take()
	if !allowed || r.bucket == nil {
		r.bucket = f.defaults
	}
	if !allowed {
		return r.refusal(x)
	}
	return nil
}

func (r *rateLimitRequest) refusal(x *exchange) *reply {
	added := http.Header{}
	r.filter.added.apply(x, added, added)
	return &reply{status: r.filter.status, body: "local_rate_limited", reason: "local_rate_limited", flags: "RL", header: added}
}

// match returns the buckets of a request's descriptors, the lowest rate first.
func (f *rateLimitFilter) match(x *exchange) []*bucket {
	limits := f.limits
	if limits == nil {
		limits = x.route.rateLimits
	}
	var matched []*bucket
	for i := range limits {
		entries, ok := limits[i].descriptor(x)
		if !ok {
			continue
		}
		if b := f.find(entries); b != nil {
			matched = append(matched, b)
		}
	}
	slices.SortStableFunc(matched, func(a, b *bucket) int { return cmp.Compare(a.rate, b.rate) })
	return matched
}

// find returns the bucket of a descriptor, nil if none is configured.
func (f *rateLimitFilter) find(entries []descriptorEntry) *bucket {
	if b, ok := f.fixed[descriptorKey(entries)]; ok {
		return b
	}
	for _, shape := range f.shapes {
		if shape>>len(entries) != 0 {
			continue
		}
		pattern := slices.Clone(entries)
		for i := range pattern {
			if shape>>i&1 == 1 {
				pattern[i].value = ""
			}
		}
		if w, ok := f.wildcard[descriptorKey(pattern)]; ok {
			return w.bucket(descriptorKey(entries))
		}
	}
	return nil
}

func (r *rateLimitRequest) response(x *exchange, h http.Header) {
	if !r.filter.headers {
		return
	}
	if r.bucket != nil {
		x.quota.show(h, r.bucket.remaining(), false)
	}
	if r.window.limit > 0 {
		x.quota.show(h, r.window, true)
	}
}

// rateLimit is a compiled RateLimit: actions that produce one descriptor.
type rateLimit struct {
	actions []func(x *exchange) (entry descriptorEntry, skip, ok bool)
}

// descriptor returns the descriptor of a request, false if an action has no value.
func (l *rateLimit) descriptor(x *exchange) ([]descriptorEntry, bool) {
	out := make([]descriptorEntry, 0, len(l.actions))
	for _, action := range l.actions {
		e, skip, ok := action(x)
		if !ok {
			return nil, false
		}
		if !skip {
			out = append(out, e)
		}
	}
	return out, len(out) > 0
}

func newRateLimits(list []*routev3.RateLimit) ([]rateLimit, error) {
	var out []rateLimit
	for i, m := range list {
		var l rateLimit
		for j, a := range m.GetActions() {
			action, err := newRateLimitAction(a)
			if err != nil {
				return nil, fmt.Errorf("rate_limits[%d].actions[%d]: %w", i, j, err)
			}
			l.actions = append(l.actions, action)
		}
		out = append(out, l)
	}
	return out, nil
}
