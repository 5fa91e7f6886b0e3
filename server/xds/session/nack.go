package session

import (
	"slices"
	"strings"
	"time"

	rpcstatus "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/snapshot"
)

// A client refuses a response as a whole, though one resource may be bad. So a refused response
// is sent again in parts until the bad resource stands alone. That one goes into quarantine.

// refusal is a resource in quarantine. Its content is sent again when it changes, when the
// client asks for it by name, and at retryAt: the reason may pass, such as a port that another
// process still has.
type refusal struct {
	resource *snapshot.Resource // the refused content
	detail   string             // the client's reason
	at       time.Time
	retryAt  time.Time
	backoff  time.Duration // until retryAt; doubled each time

	lastGood serving // what the client keeps
	// ackedUnseen: the client would acknowledge the content without a look if it came again.
	ackedUnseen bool
}

const (
	// maxBackoff is the longest time between two tries of one content.
	maxBackoff = 5 * time.Minute
	// maxSplits bounds how often responses of one push are split: a client that refuses
	// everything is believed.
	maxSplits = 256
	// maxListed bounds the resources of one Nacked.
	maxListed = 100
	// maxRefusedRemovals bounds typeState.refusedRemovals.
	maxRefusedRemovals = 1000
	// maxSuspects bounds the resources that are sent alone because the client's reason names
	// them.
	maxSuspects = 16
)

// refused works on a NACK.
func (s *Session) refused(now time.Time, t *typeState, f *inFlight, failure []byte) {
	detail, reasons := parseFailure(failure, t.typeURL)
	s.report(Effect{RefusedType: t.typeURL})
	defer s.completeAnswered(t)
	switch {
	case f.kind == kindRemoval:
		// Nothing can be done: the client keeps what it should not have.
		s.reportNacked(t, detail, t.refuseRemovals(f.removed))
	case f.kind == kindReplacement:
		// It is the client's last good content, or one that nothing is wrong with.
	case f.kind == kindWarmUp && len(f.changed) == 0:
		// Only the routes themselves matter; they follow.
	case len(reasons) > 0:
		// The client names what it refused, and has applied the rest.
		var refused []Refused
		for _, r := range f.changed {
			if reason, bad := reasons[r.Name]; bad {
				refused = append(refused, s.quarantine(now, t, r, detail, reason))
			} else if t.accepted != nil {
				t.accepted[r.Name] = true
			}
		}
		for name, reason := range reasons {
			if !slices.ContainsFunc(refused, func(r Refused) bool { return r.Name == name }) {
				refused = append(refused, Refused{Name: name, Detail: reason})
			}
		}
		s.reportNacked(t, detail, refused)
	case len(f.changed)+len(f.removed) <= 1, s.atomic, t.splits >= maxSplits:
		var refused []Refused
		for _, r := range f.changed {
			refused = append(refused, s.quarantine(now, t, r, detail, ""))
		}
		s.reportNacked(t, detail, append(refused, t.refuseRemovals(f.removed)...))
		t.queue = slices.Concat(s.replaceRefusedSecrets(t, f.changed), s.closeRefusedHosts(t, f.changed), t.queue)
	default:
		t.splits++
		t.queue = slices.Concat(s.replaceRefusedSecrets(t, f.changed), s.closeRefusedHosts(t, f.changed), s.split(t, f, detail), t.queue)
	}
}

func (s *Session) reportNacked(t *typeState, detail string, refused []Refused) {
	n := &Nacked{TypeURL: t.typeURL, Detail: detail, Refused: refused}
	if len(refused) > maxListed {
		n.Truncated = len(refused) - maxListed
		n.Refused = refused[:maxListed:maxListed]
	}
	s.report(Effect{Nacked: n})
}

// refuseRemovals notes that the client keeps some resources, and returns them for a report.
func (t *typeState) refuseRemovals(names []string) []Refused {
	if t.refusedRemovals == nil && len(names) > 0 {
		t.refusedRemovals = map[string]bool{}
	}
	out := make([]Refused, len(names))
	for i, name := range names {
		out[i].Name = name
		if len(t.refusedRemovals) < maxRefusedRemovals {
			t.refusedRemovals[name] = true
		}
	}
	return out
}

// quarantine puts a resource into quarantine. The reason is what the client said of this
// resource alone, if it did.
func (s *Session) quarantine(now time.Time, t *typeState, r *snapshot.Resource, detail, reason string) Refused {
	f := &refusal{resource: r, detail: detail, at: now, backoff: s.cfg.Timing.Retry}
	if reason != "" {
		f.detail = reason
	}
	f.lastGood = s.lastGood(t, r)
	f.ackedUnseen = s.remembersSecrets(t) && s.replacement(t, r) == nil
	if before := t.quarantine[r.Name]; before != nil && before.resource.SameContent(r) {
		f.backoff = min(2*before.backoff, maxBackoff)
	}
	f.retryAt = now.Add(f.backoff)
	if t.quarantine == nil {
		t.quarantine = map[string]*refusal{}
	}
	t.quarantine[r.Name] = f
	out := Refused{Name: r.Name, Version: r.Version, Rev: r.Rev, Origins: r.Origins, Detail: reason}
	if good := f.lastGood.resource; good != nil {
		out.Serving = good.Version
	}
	return out
}

// lastGood returns what the client has of a resource whose new content it refused.
func (s *Session) lastGood(t *typeState, r *snapshot.Resource) serving {
	if before := t.quarantine[r.Name]; before != nil {
		return before.lastGood
	}
	if stale, ok := t.acked.stale[r.Name]; ok {
		return stale
	}
	if t.acked.set == nil {
		return serving{unknown: !s.client.Delta && s.order.returning}
	}
	if good, ok := t.acked.set.Get(r.Name); ok && !good.SameContent(r) {
		return serving{resource: good}
	}
	return serving{}
}

// clearRefusal ends the quarantine of a resource that is gone, or no longer asked for.
func (s *Session) clearRefusal(t *typeState, name string) {
	if t.quarantine[name] == nil {
		return
	}
	delete(t.quarantine, name)
	s.report(Effect{Cleared: &Cleared{TypeURL: t.typeURL, Names: []string{name}}})
}

// retryRefused adds the refused resource whose time has come to the next responses.
func (s *Session) retryRefused(now time.Time, t *typeState, set *snapshot.Set, c *composition) {
	if r := s.nextRetry(t); r != nil && !now.Before(t.quarantine[r.Name].retryAt) {
		if newest, ok := set.Get(r.Name); ok && newest.SameContent(r) && c.first(r.Name) {
			c.alone = append(c.alone, newest)
		}
	}
}

// nextRetry returns the refused resource that is to be tried again next; nil for none.
func (s *Session) nextRetry(t *typeState) (next *snapshot.Resource) {
	if s.client.Family == GRPC || t.acked.set == nil {
		return nil // gRPC's clients judge by the content alone
	}
	var at time.Time
	for name, f := range t.quarantine {
		if r, ok := t.acked.set.Get(name); ok && r.SameContent(f.resource) && t.sub.has(name) && !f.ackedUnseen &&
			(next == nil || f.retryAt.Before(at) || f.retryAt.Equal(at) && name < next.Name) {
			next, at = r, f.retryAt
		}
	}
	return next
}

// split returns the content of a refused response in parts: removals first, then the resources
// that the client's reason names, each alone, or else two halves.
func (s *Session) split(t *typeState, f *inFlight, detail string) []response {
	var parts [][]*snapshot.Resource
	suspects, rest := suspectsOf(f.changed, detail)
	switch {
	case len(suspects) > 1 || len(suspects) == 1 && len(rest)+len(f.removed) > 0:
		parts = append(parts, rest)
		for _, r := range suspects {
			parts = append(parts, []*snapshot.Resource{r})
		}
	case len(f.removed) > 0:
		parts = [][]*snapshot.Resource{nil, f.changed}
	default:
		half := len(f.changed) / 2
		parts = [][]*snapshot.Resource{f.changed[:half:half], f.changed[half:]}
	}
	set := t.latestSet()
	complete := t.complete && !s.client.Delta
	if complete && t.accepted == nil {
		t.accepted = map[string]bool{}
	}
	changed := make([]string, len(f.changed))
	for i, r := range f.changed {
		changed[i] = r.Name
	}
	removed, out := s.closeCoveredHosts(t, f.removed, nil, changed)
	for _, part := range parts {
		switch {
		case len(part)+len(removed) == 0:
		case complete:
			out = append(out, response{kind: f.kind, changed: part})
		case !s.client.Delta:
			out = append(out, response{kind: f.kind, changed: part, frame: s.encoder.EncodeSotW(t.typeURL, set.String(), part, s.client.Wrapped)})
		default:
			for _, r := range responsesOf(s.encoder.EncodeDelta(t.typeURL, set.String(), part, removed), true) {
				r.kind = f.kind
				out = append(out, r)
			}
		}
		removed = nil
	}
	return out
}

// suspectsOf returns the resources that the client's reason names.
func suspectsOf(changed []*snapshot.Resource, detail string) (suspects, rest []*snapshot.Resource) {
	for _, r := range changed {
		if r.Name != "" && strings.Contains(detail, r.Name) {
			suspects = append(suspects, r)
		} else {
			rest = append(rest, r)
		}
	}
	if len(suspects) > maxSuspects {
		return nil, changed
	}
	return suspects, rest
}

// parseFailure returns the client's reason and, if the client gives them, the reasons for each
// refused resource: muster's data planes add a muster.v1.Refusal for each, and have applied
// everything else.
func parseFailure(failure []byte, typeURL string) (detail string, reasons map[string]string) {
	var st rpcstatus.Status
	if err := proto.Unmarshal(failure, &st); err != nil {
		return "", nil // refused all the same
	}
	for _, d := range st.GetDetails() {
		var r musterv1.Refusal
		if d.UnmarshalTo(&r) != nil || r.GetResourceName() == "" || r.GetTypeUrl() != "" && r.GetTypeUrl() != typeURL {
			continue
		}
		if reasons == nil {
			reasons = map[string]string{}
		}
		reasons[r.GetResourceName()] = r.GetDetail()
	}
	return st.GetMessage(), reasons
}
