package dataplane

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/protobuf/types/known/anypb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// Reasons to leave a stream.
var (
	errSilent     = errors.New("the server did not respond")
	errUnread     = errors.New("the server does not read its requests")
	errIncomplete = errors.New("the resources do not match the manifest")
	errBehind     = errors.New("the server is behind this data plane")
	errOtherGroup = errors.New("the server responded for another group")
	errNoManifest = errors.New("the server sends no manifest, which is required here")
	// errPinged ends a stream whose connection would be pinged too often for the server.
	errPinged = errors.New("the server is not muster, reconnecting with fewer pings")
	// errRecovered ends a stream whose server was told of a refusal that is over: only a new
	// stream can tell it.
	errRecovered = errors.New("a refused update is in service now")
)

// holdACKs is how long responses stay unacknowledged while their Manifest is missing. A
// server may wait for an acknowledgement before it sends the Manifest.
const holdACKs = 2 * time.Second

// retryMax is the longest wait before a failed update is offered to the handler again.
const retryMax = 30 * time.Second

// applyMode says how a session applies what it receives.
type applyMode int

const (
	// detecting: it is still unknown whether the upstream sends Manifests.
	detecting applyMode = iota
	// wholeRevisions: a Manifest has come, and updates are whole revisions.
	wholeRevisions
	// singleResponses: the upstream has no Manifests, and each response is an update.
	singleResponses
	// assumedSingle is singleResponses only because no Manifest came in time. A resource with
	// a muster version ends it.
	assumedSingle
)

// single reports whether each response is an update.
func (m applyMode) single() bool { return m == singleResponses || m == assumedSingle }

// session is the client's side of the conversation on one stream. It does no I/O, knows no
// clock and is used from one goroutine: the stream passes it responses and timeouts, and
// carries out the steps that it returns.
type session struct {
	cfg    *Config
	byName bool // list a relay's resources by name: its server does not know their digest
	// certificate is the client's; nil without one.
	certificate *x509.Certificate

	applied  *State  // in service
	received *State  // everything that the upstream has sent
	fresh    bool    // received began empty: what the upstream does not send again is removed
	floor    version // the highest version that was ever in service

	mode     applyMode
	upstream struct {
		answered bool // with any response
		muster   bool // with a resource version of muster's form
		other    bool // with a resource version of another form
	}
	manifest struct {
		latest   *musterv1.Manifest
		resource *Resource        // latest as received
		response *pendingResponse // nil once it is acknowledged
	}

	pending  []*pendingResponse // other responses to acknowledge, in order of arrival
	released bool               // they were acknowledged before their Manifest came

	touched   map[string]map[string]struct{} // by type and name: received since the last update
	refused   map[string]map[string]Refusal  // by type and name: an older version is in service
	failures  int                            // of whole updates, in a row
	recovered bool                           // the last update had failed before
}

// pendingResponse is a response that has not been acknowledged.
type pendingResponse struct {
	typeURL string
	nonce   string
	names   []string // of its resources
	err     error    // why all of it is refused
	refused []Refusal
}

// step is what the stream has to do next.
type step struct {
	acknowledge []*pendingResponse
	apply       bool // call the handler with update(), then done()
	leave       error
	wait        time.Duration // call timedOut() after this time without a response; 0 is never
}

func newSession(cfg *Config, applied *State, floor version, fresh bool) *session {
	s := &session{
		cfg: cfg, applied: applied, received: applied, fresh: fresh, floor: floor,
		touched: map[string]map[string]struct{}{}, refused: map[string]map[string]Refusal{},
	}
	if fresh {
		s.received = emptyState()
	}
	if cfg.Manifest == ManifestOff {
		s.mode = singleResponses
	}
	return s
}

// requests returns the subscriptions, with the versions in service unless the session is fresh.
func (s *session) requests() []*discoveryv3.DeltaDiscoveryRequest {
	var out []*discoveryv3.DeltaDiscoveryRequest
	for _, t := range s.cfg.TypeURLs {
		r := &discoveryv3.DeltaDiscoveryRequest{TypeUrl: t, ResourceNamesSubscribe: []string{"*"}}
		if n := s.received.Len(t); n > 0 && t == RelayType && !s.byName {
			// One entry stands for everything that a relay has.
			r.InitialResourceVersions = map[string]string{wire.HeldName: s.received.sum(t)}
		} else if n > 0 {
			r.InitialResourceVersions = make(map[string]string, n)
			for res := range s.received.All(t) {
				r.InitialResourceVersions[res.Name] = res.Version
			}
		}
		out = append(out, r)
	}
	if s.cfg.Manifest != ManifestOff {
		out = append(out, &discoveryv3.DeltaDiscoveryRequest{TypeUrl: ManifestType, ResourceNamesSubscribe: []string{"*"}})
	}
	return out
}

// receive handles a response.
func (s *session) receive(resp *discoveryv3.DeltaDiscoveryResponse) step {
	s.upstream.answered = true
	h := &pendingResponse{typeURL: resp.GetTypeUrl(), nonce: resp.GetNonce()}
	switch {
	case h.typeURL == ManifestType:
		return s.receiveManifest(h, resp)
	case !slices.Contains(s.cfg.TypeURLs, h.typeURL):
		h.err = fmt.Errorf("type %q was not subscribed to", h.typeURL)
		return step{acknowledge: []*pendingResponse{h}, wait: s.wait()}
	}
	if err := s.checkVersions(resp); err != nil {
		return step{leave: err}
	}
	if h.err = s.stage(h, resp); h.err != nil {
		return step{acknowledge: []*pendingResponse{h}, wait: s.wait()}
	}
	s.pending = append(s.pending, h)
	return s.next()
}

// stage adds a response to received.
func (s *session) stage(h *pendingResponse, resp *discoveryv3.DeltaDiscoveryResponse) error {
	var upsert []*Resource
	for _, r := range resp.GetResources() {
		if r.GetResource() == nil {
			continue // a heartbeat: the resource is unchanged
		}
		if got := r.GetResource().GetTypeUrl(); got != h.typeURL && h.typeURL != RelayType {
			return fmt.Errorf("resource %q has the type %q in a response of %q", r.GetName(), got, h.typeURL)
		}
		if _, _, ok := wire.ParseVersion(r.GetVersion()); ok {
			s.upstream.muster = true
			if s.mode == assumedSingle { // its first response was empty, and the next one late
				s.mode = detecting
			}
		} else {
			s.upstream.other = true
		}
		upsert = append(upsert, resourceOf(r))
		h.names = append(h.names, r.GetName())
	}
	touched := s.touched[h.typeURL]
	if touched == nil {
		touched = map[string]struct{}{}
		s.touched[h.typeURL] = touched
	}
	for _, name := range h.names {
		touched[name] = struct{}{}
	}
	for _, name := range resp.GetRemovedResources() {
		touched[name] = struct{}{}
	}
	s.received = s.received.with(h.typeURL, upsert, resp.GetRemovedResources())
	return nil
}

func (s *session) receiveManifest(h *pendingResponse, resp *discoveryv3.DeltaDiscoveryResponse) step {
	if len(resp.GetResources()) == 0 {
		// The upstream does not know Manifests; or it is muster and the group was
		// deleted, which removes nothing.
		if s.mayLackManifests() {
			if len(s.cfg.ManifestKeys) > 0 {
				return step{leave: errNoManifest}
			}
			s.mode = singleResponses
		}
		st := s.next()
		st.acknowledge = append(st.acknowledge, h)
		return st
	}
	m := &musterv1.Manifest{}
	if err := resp.GetResources()[0].GetResource().UnmarshalTo(m); err != nil {
		h.err = fmt.Errorf("manifest: %w", err)
		return step{acknowledge: []*pendingResponse{h}, wait: s.wait()}
	}
	if at := wire.NewVersion(m.GetEpoch(), m.GetRevision()); at.Less(s.floor) && !succeeds(s.cfg, m, s.applied.Manifest()) {
		return step{leave: fmt.Errorf("%w: it offers version %d.%d, the newest in service was %d.%d", errBehind,
			at.Epoch, at.Revision, s.floor.Epoch, s.floor.Revision)}
	}
	if c := s.manifest.latest; c != nil && c.GetGroup() != m.GetGroup() {
		return step{leave: fmt.Errorf("%w: %q after %q", errOtherGroup, m.GetGroup(), c.GetGroup())}
	}
	// Relays follow a group by its id: another group may have the id for its name.
	if kindOf(s.cfg.TypeURLs) == kindRelay && s.cfg.Group != m.GetGroup() {
		return step{leave: fmt.Errorf("%w: %q, not %q", errOtherGroup, m.GetGroup(), s.cfg.Group)}
	}
	if err := cmp.Or(checkEarlierGroup(s.certificate, m), s.checkSignature(m)); err != nil {
		return step{leave: err}
	}
	s.mode = wholeRevisions
	if s.manifest.response != nil {
		s.pending = append(s.pending, s.manifest.response) // superseded
	}
	first := resp.GetResources()[0]
	s.manifest.latest, s.manifest.response = m, h
	s.manifest.resource = &Resource{Version: first.GetVersion(), Body: first.GetResource()}
	return s.next()
}

// sum returns the version of all resources of a type together.
func (s *State) sum(typeURL string) string {
	return wire.HeldVersion(wire.NewVersion(s.epoch, s.revision), s.types[typeURL].digest)
}

// next returns the step after a response.
func (s *session) next() step {
	switch {
	case s.mode.single() && len(s.pending) > 0:
		return step{apply: true}
	case s.mode == wholeRevisions && s.complete() && (len(s.pending) > 0 || s.manifest.response != nil):
		return step{apply: true}
	}
	return step{wait: s.wait()}
}

// wait returns after how long without a response to call timedOut; 0 is never.
func (s *session) wait() time.Duration {
	switch {
	case !s.upstream.answered:
		return s.cfg.Timing.FirstResponse
	case s.idle() && s.failures == 0:
		return 0
	case s.idle():
		return min(s.cfg.Timing.Retry<<min(s.failures-1, 10), retryMax)
	case s.mayLackManifests():
		return s.cfg.Timing.Manifest
	case !s.released:
		return min(holdACKs, s.cfg.Timing.Incomplete)
	}
	return s.cfg.Timing.Incomplete
}

// timedOut returns the step after the time of wait without a response.
func (s *session) timedOut() step {
	switch {
	case !s.upstream.answered:
		return step{leave: errSilent}
	case s.idle():
		return step{apply: s.failures > 0} // try again
	case s.mayLackManifests():
		if len(s.cfg.ManifestKeys) > 0 {
			return step{leave: errNoManifest}
		}
		s.mode = assumedSingle
		return s.next()
	case !s.released:
		out := s.pending
		s.pending, s.released = nil, true
		return step{acknowledge: out, wait: s.cfg.Timing.Incomplete}
	}
	if s.manifest.latest == nil && !s.upstream.muster {
		return step{leave: errNoManifest}
	}
	return step{leave: errIncomplete}
}

// idle reports whether everything received is applied and acknowledged.
func (s *session) idle() bool {
	return len(s.pending) == 0 && s.manifest.response == nil && !s.released
}

// expectsResponse reports whether the server has yet to send something.
func (s *session) expectsResponse() bool { return !s.upstream.answered || !s.idle() }

// mayLackManifests reports whether the upstream may be one without Manifests.
func (s *session) mayLackManifests() bool {
	return s.mode == detecting && s.cfg.Manifest == ManifestAuto && !s.upstream.muster && s.applied.Revision() == 0
}

// notMuster reports whether the upstream has shown that it is not muster.
func (s *session) notMuster() bool {
	return s.mode.single() && s.upstream.other && !s.upstream.muster && s.idle()
}

// complete reports whether received matches the latest Manifest.
func (s *session) complete() bool {
	m := s.manifest.latest
	return m != nil && s.received.adhering(m, s.cfg.TypeURLs) && (len(s.cfg.ManifestKeys) == 0 || !s.aheadOfManifest())
}

// update returns the change from applied to received.
func (s *session) update(group string) *Update {
	u := &Update{Group: group, Whole: s.mode == wholeRevisions, Previous: s.applied, Types: map[string]TypeUpdate{}}
	u.Epoch, u.Revision = s.applied.Epoch(), s.applied.Revision()
	if u.Whole {
		u.Epoch, u.Revision = s.manifest.latest.GetEpoch(), s.manifest.latest.GetRevision()
		s.received = s.received.withManifest(s.manifest.resource, s.manifest.latest)
		if s.fresh {
			s.touchAll()
		}
	}
	u.again = s.touchRefusedParts()
	u.received = s.received
	u.State = s.received.at(u.Epoch, u.Revision)
	for typeURL, names := range s.refused {
		for name := range names {
			if _, again := s.touched[typeURL][name]; !again {
				u.State = u.State.asIn(s.applied, typeURL, name)
			}
		}
	}
	relay := slices.Contains(s.cfg.TypeURLs, RelayType) // it passes versions on
	for typeURL, names := range s.touched {
		t := TypeUpdate{Upsert: map[string]*anypb.Any{}, Versions: map[string]string{}}
		for name := range names {
			now, ok := s.received.Get(typeURL, name)
			before, had := s.applied.Get(typeURL, name)
			switch {
			case ok && had && sameResource(now, before):
			case ok && had && !relay && sameBody(now, before):
				u.renumbered = append(u.renumbered, resourceKey{typeURL, name})
			case ok:
				t.Upsert[name], t.Versions[name] = now.Body, now.Version
			case had:
				t.Remove = append(t.Remove, name)
			}
		}
		slices.Sort(t.Remove)
		if len(t.Upsert)+len(t.Remove) > 0 {
			u.Types[typeURL] = t
		}
	}
	s.hold(u)
	return u
}

// touchAll marks everything in service as touched, so that the update removes what was not
// received.
func (s *session) touchAll() {
	for _, typeURL := range s.cfg.TypeURLs {
		if s.applied.Len(typeURL) == 0 {
			continue
		}
		if s.touched[typeURL] == nil {
			s.touched[typeURL] = map[string]struct{}{}
		}
		for r := range s.applied.All(typeURL) {
			s.touched[typeURL][r.Name] = struct{}{}
		}
	}
}

// done records the handler's answer to an update and returns the responses to acknowledge.
func (s *session) done(u *Update, err error) []*pendingResponse {
	acks, manifest := s.pending, s.manifest.response
	if manifest != nil {
		acks = append(acks, manifest)
	}
	s.pending, s.manifest.response, s.released = nil, nil, false

	refused, partly := refusedOf(err)
	if err != nil && !partly {
		// Nothing was applied; touched stays for the next attempt.
		s.failures++
		for _, h := range acks {
			h.err = err
		}
		return acks
	}
	s.recovered, s.failures = s.failures > 0, 0
	s.applied, s.fresh = u.State, false
	s.floor = s.floor.Max(wire.NewVersion(u.State.Epoch(), u.State.Revision()))
	for typeURL, names := range s.touched {
		for name := range names {
			delete(s.refused[typeURL], name)
		}
	}
	s.touched = map[string]map[string]struct{}{}
	if refused != nil {
		s.keepRefused(u, refused)
		blame(u.reportable(refused), acks, manifest)
	}
	return acks
}

// keepRefused puts the refused resources of an update back to the version in service before.
func (s *session) keepRefused(u *Update, refused *Refused) {
	for _, r := range u.withHeldParts(refused) {
		if !u.changes(r.TypeURL, r.Name) {
			continue
		}
		s.applied = s.applied.asIn(u.Previous, r.TypeURL, r.Name)
		if s.refused[r.TypeURL] == nil {
			s.refused[r.TypeURL] = map[string]Refusal{}
		}
		s.refused[r.TypeURL][r.Name] = r
	}
}

// blame makes NACKs of the responses that brought the refused resources. A resource whose
// response is acknowledged already counts against the Manifest's, or the last one.
func blame(refused *Refused, acks []*pendingResponse, manifest *pendingResponse) {
	for _, r := range refused.Resources {
		brought := manifest
		for _, h := range acks {
			if h.typeURL == r.TypeURL && slices.Contains(h.names, r.Name) {
				brought = h
			}
		}
		if brought == nil && len(acks) > 0 {
			brought = acks[len(acks)-1]
		}
		if brought != nil {
			brought.refused = append(brought.refused, r)
		}
	}
	for _, h := range acks {
		if len(h.refused) > 0 {
			h.err = &Refused{Resources: h.refused}
		}
	}
}

// refusals returns the refused resources, of which an older version or none is in service.
func (s *session) refusals() []Refusal {
	var out []Refusal
	for _, typeURL := range slices.Sorted(maps.Keys(s.refused)) {
		for _, name := range slices.Sorted(maps.Keys(s.refused[typeURL])) {
			out = append(out, s.refused[typeURL][name])
		}
	}
	return out
}

// request returns the ACK or NACK of a response.
func (h *pendingResponse) request() *discoveryv3.DeltaDiscoveryRequest {
	r := &discoveryv3.DeltaDiscoveryRequest{TypeUrl: h.typeURL, ResponseNonce: h.nonce}
	if h.err != nil {
		r.ErrorDetail = nackStatus(h.err, h.refused)
	}
	return r
}

// nackStatus describes a refusal: a text, and a muster.v1.Refusal per resource for muster servers.
func nackStatus(err error, refused []Refusal) *rpcStatus {
	st := &rpcStatus{Code: codeInvalidArgument, Message: err.Error()}
	for _, r := range refused[:min(len(refused), maxRefusalDetails)] {
		detail, err := anypb.New(&musterv1.Refusal{TypeUrl: r.TypeURL, ResourceName: r.Name, Detail: r.Reason})
		if err == nil { // a Refusal of valid strings always encodes
			st.Details = append(st.Details, detail)
		}
	}
	return st
}

const maxRefusalDetails = 100
