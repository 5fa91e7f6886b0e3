package gateway

import (
	"net/http"
	"slices"
	"strconv"
)

// APISIX applies limit-count before limit-req, and an agent counts fixed windows before Envoy's token buckets. Here both kinds
// share filters, which are in the order of their statuses and owners. So the token buckets of a stage wait for its end. A stage
// is the filters for the local limits of global rules, or for those of consumers and routes.

// limitStage is the state of a request within a stage.
type limitStage struct {
	open    bool
	waiting []*rateLimitRequest
}

// postpone reports whether the end of the stage takes care of a filter's token buckets.
func (s *limitStage) postpone(r *rateLimitRequest) bool {
	if s.open && (r.filter.defaults != nil || slices.ContainsFunc(r.matched, func(b *bucket) bool { return b.window == 0 })) {
		s.waiting = append(s.waiting, r)
	}
	return s.open
}

// stageBoundary stands before, between and after the stages among the active filters. It is true if a stage follows.
type stageBoundary bool

func (opens stageBoundary) request(x *exchange) *reply {
	waiting := x.limits.waiting
	x.limits = limitStage{open: bool(opens)}
	for _, r := range waiting {
		if refusal := r.takeTokens(x); refusal != nil {
			return refusal
		}
	}
	return nil
}

func (stageBoundary) response(x *exchange, _ http.Header) { x.quota.final = x.quota.limit > 0 }

// shownQuota is what the X-RateLimit headers of a response say. They are those of the last stage that has counted the request.
type shownQuota struct {
	quota
	ofWindow, final bool
}

// show offers the headers of a limit, the last filter's first. As at an agent, a fixed window takes the place of a token bucket
// only if less remains of it.
func (s *shownQuota) show(h http.Header, q quota, ofWindow bool) {
	tighter := q.remaining < s.remaining || (q.remaining == s.remaining && !ofWindow)
	if s.limit > 0 && (s.final || s.ofWindow == ofWindow || !tighter) {
		return
	}
	s.quota, s.ofWindow = q, ofWindow
	h.Set("X-Ratelimit-Limit", strconv.Itoa(q.limit))
	h.Set("X-Ratelimit-Remaining", strconv.Itoa(q.remaining))
	h.Set("X-Ratelimit-Reset", strconv.Itoa(q.reset))
}
