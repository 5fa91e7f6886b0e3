package session

import (
	"bytes"
	"maps"
	"slices"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/internal/pace"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// Session is one stream of one data plane: what it subscribes to, what it has acknowledged
// and what it was sent since. An error of its methods ends the stream.
type Session struct {
	cfg     *Config
	client  Client
	encoder *snapshot.Encoder
	ttl     time.Duration // of the resources sent; 0 for none
	began   time.Time
	// busyAt is when the connection last carried much in either direction; see Transferred.
	busyAt time.Time
	// backlog is the most that the connection has had unanswered since this session had nothing.
	backlog int
	// settleAt is when a client that came back has had the time to ask for all its types.
	settleAt time.Time
	settled  bool

	// published is the group's newest snapshot. newest is the newest that the client may get: the same, except between the steps of an Envoy.
	published, newest *snapshot.Snapshot
	steps             steps

	types  []*typeState // in the order of sending
	nonce  uint64       // of the newest response
	synced wire.Version
	// syncedWaits: the client has everything of its types, but may ask for more until settleAt.
	syncedWaits bool

	order   order
	catchUp catchUp
	// atomic: the client applies revisions whole, by their manifest. It is sent everything
	// of pinned before the session turns to a newer snapshot.
	atomic bool
	pinned *snapshot.Snapshot

	watch  watch
	rest   rest
	pacing pacing

	effects []Effect
	fault   error // why the stream ends, found while something was to be sent
}

// ErrNotReady ends the streams of a group without a snapshot.
var ErrNotReady = status.Error(codes.Unavailable, "the configuration of the gateway group is not ready on this server")

// New returns the session of a stream that begins now, when snap is the group's newest.
func New(cfg *Config, c Client, now time.Time, snap *snapshot.Snapshot) *Session {
	s := &Session{cfg: cfg, client: c, encoder: cfg.Encoder, began: now, published: snap, newest: snap, atomic: c.Family == Muster}
	s.settleAt = now.Add(cfg.Timing.Settle)
	if cfg.Timing.TTL > 0 && c.TTL && (c.Delta || c.Wrapped) {
		s.encoder, s.ttl = cfg.TTLEncoder, cfg.Timing.TTL
	}
	return s
}

// Transferred tells the session when its connection last received and sent at pace.LeastRate. The waits for
// the client count from then: its requests, or the responses that it has to answer, may be on a slow link.
// backlog is what all its streams have unanswered, in bytes, which bounds how long an answer can take.
func (s *Session) Transferred(now, received, sent time.Time, backlog int) {
	if s.Unanswered() == 0 {
		s.backlog = 0
	}
	s.backlog = max(s.backlog, backlog)
	if s.busyAt = sent; received.After(sent) {
		s.busyAt = received
	}
	if !s.settled {
		s.settleAt = pace.Deadline(s.began, s.cfg.Timing.Settle, received)
		s.settled = !now.Before(s.settleAt)
	}
}

// answerDue returns when the wait for the answer to a response ends.
func (s *Session) answerDue(sent time.Time, timeout time.Duration) time.Time {
	return pace.Deadline(sent, timeout, pace.Cap(sent, s.busyAt, s.backlog))
}

// Update tells the session of the group's newest snapshot.
func (s *Session) Update(now time.Time, snap *snapshot.Snapshot) error {
	if snap == nil {
		return ErrNotReady
	}
	s.published = snap
	s.takeStep(now)
	if err := s.catchUp.retry(now, s); err != nil {
		return err
	}
	return s.advance(now)
}

// Request works on a request of the client. Its bytes are not kept.
func (s *Session) Request(now time.Time, r *Request) error {
	if s.catchUp.waiting() {
		return s.catchUp.add(r)
	}
	if ahead, ok := s.clientAhead(r); ok {
		s.catchUp.to, s.catchUp.deadline = ahead, now.Add(s.cfg.Timing.CatchUp)
		s.report(Effect{Ahead: ahead})
		return s.catchUp.add(r)
	}
	if err := s.apply(now, r); err != nil {
		return err
	}
	return s.advance(now)
}

// Tick tells the session the time; see Deadline.
func (s *Session) Tick(now time.Time) error {
	if s.catchUp.waiting() && !now.Before(s.catchUp.deadline) {
		return status.Errorf(codes.Unavailable, "this server is at version %s and the data plane has %s: it must not go back; if the control plane was rebuilt, raise its epoch (see %s)",
			s.published.Version(), s.catchUp.to, manual.URL("docs/on-call/recovery.md#data-planes-that-are-ahead"))
	}
	for _, t := range s.types {
		if len(t.inFlight) > 0 && !now.Before(s.answerDue(t.inFlight[0].sent, s.cfg.Timing.Ack)) {
			return status.Errorf(codes.DeadlineExceeded, "no answer to a response of %s", t.typeURL)
		}
	}
	return s.advance(now)
}

// Deadline returns when Tick is due; zero when nothing waits for time.
func (s *Session) Deadline() time.Time {
	var due time.Time
	at := func(t time.Time) {
		if !t.IsZero() && (due.IsZero() || t.Before(due)) {
			due = t
		}
	}
	for _, t := range s.types {
		if len(t.inFlight) > 0 {
			at(s.answerDue(t.inFlight[0].sent, s.cfg.Timing.Ack))
		}
	}
	if s.catchUp.waiting() {
		at(s.catchUp.deadline)
		return due // nothing is sent before that, whatever the time
	}
	at(s.settleDeadline())
	if s.syncedWaits || (s.steps.unplanned && !s.settled) {
		at(s.settleAt)
	}
	for _, t := range s.types {
		if len(t.inFlight) > 0 {
			at(s.gateDeadline(t))
		} else if s.ttl > 0 {
			at(t.heartbeatAt)
		}
		at(t.warmUp.deadline)
		at(t.warmUp.ready)
		if !t.idle() {
			continue
		}
		if s.rest.waiting && s.rests(t) {
			at(s.rest.until)
			continue
		}
		if s.pacing.waiting && s.paces(t) {
			at(s.pacing.until)
		}
		if r := s.nextRetry(t); r != nil && s.sendable(t) != nil {
			at(t.quarantine[r.Name].retryAt)
		}
		if len(t.acked.leftovers) > 0 {
			at(t.removeAt)
		}
	}
	return due
}

// Effects returns what came of the calls since the last time, in order.
func (s *Session) Effects() []Effect {
	effects := s.effects
	s.effects = nil
	return effects
}

func (s *Session) report(e Effect) { s.effects = append(s.effects, e) }

// Unanswered returns how many bytes of responses are in flight.
func (s *Session) Unanswered() int {
	n := 0
	for _, t := range s.types {
		for i := range t.inFlight {
			n += len(t.inFlight[i].frame.Bytes)
		}
	}
	return n
}

// apply applies a request, without sending anything.
func (s *Session) apply(now time.Time, r *Request) error {
	typeURL, only := string(r.typeURL), s.client.OnlyType
	switch {
	case only != "" && typeURL == "":
		typeURL = only
	case typeURL == "":
		return status.Error(codes.InvalidArgument, "type_url is required on an aggregated stream")
	case only != "" && typeURL != only:
		return status.Errorf(codes.InvalidArgument, "type_url %q on a stream of %q", typeURL, only)
	}
	t := s.find(typeURL)
	first := t == nil
	if first {
		var err error
		if t, err = s.addType(typeURL); err != nil {
			return err
		}
	}
	names, wildcard := t.sub.names.sum, t.sub.wildcard
	var err error
	if s.client.Delta {
		err = s.applyDelta(now, t, r, first)
	} else {
		err = s.applySotW(now, t, r, first)
	}
	if err != nil {
		return err
	}
	s.followChains(t)
	if first && (r.initial > 0 || len(r.version) > 0) {
		s.order.returning = true
		s.noteReturn(t, r)
	}
	if first && typeURL == wire.EndpointType {
		s.requestEndpointsInFlight()
	}
	if first || names != t.sub.names.sum || wildcard != t.sub.wildcard {
		s.report(Effect{Subscribed: &Subscribed{typeURL, t.sub.names.len(), t.sub.wildcard, s.listeners(t)}})
	}
	return nil
}

// maxListeners bounds the names of one Subscribed.
const maxListeners = 100

// listeners returns what a gRPC client calls or listens on, if the type is that of listeners.
func (s *Session) listeners(t *typeState) []string {
	if t.typeURL != wire.ListenerType || s.client.Family != GRPC {
		return nil
	}
	all := slices.Sorted(t.sub.names.all())
	return all[:min(len(all), maxListeners):min(len(all), maxListeners)]
}

// find returns the state of a type; nil when the client did not ask for it.
func (s *Session) find(typeURL string) *typeState {
	for _, t := range s.types {
		if t.typeURL == typeURL {
			return t
		}
	}
	return nil
}

func (s *Session) addType(typeURL string) (*typeState, error) {
	if l := s.cfg.MaxTypes; l > 0 && len(s.types) >= l {
		return nil, overLimit(LimitTypes, "more than %d types on one stream", l)
	}
	if !utf8.ValidString(typeURL) {
		return nil, status.Error(codes.InvalidArgument, "type_url is not valid UTF-8")
	}
	rules, rank := rulesOf(typeURL)
	t := &typeState{typeRules: rules, rank: rank}
	at := len(s.types)
	for at > 0 && s.types[at-1].rank > rank {
		at--
	}
	s.types = slices.Insert(s.types, at, t)
	if rules.phase == phaseManifest {
		s.atomic = true
	}
	s.synced = wire.Version{} // that was without this type
	return t, nil
}

// subscribe adds a name to the subscription and reports whether it is new.
func (s *Session) subscribe(t *typeState, name []byte) (added bool, err error) {
	if t.sub.names.has(string(name)) {
		return false, nil
	}
	if !utf8.Valid(name) {
		return false, status.Errorf(codes.InvalidArgument, "a resource name of %s is not valid UTF-8", t.typeURL)
	}
	// Share the string with the resource, where there is one.
	if r, ok := s.newestSet(t.typeURL).Find(name); ok {
		t.sub.names.add(r.Name)
	} else {
		t.sub.names.add(string(name))
	}
	s.followChains(t)
	return true, s.checkSubscriptions()
}

// checkSubscriptions fails when the stream subscribes to too many names.
func (s *Session) checkSubscriptions() error {
	total := 0
	for _, t := range s.types {
		total += t.sub.len()
	}
	if l := s.cfg.MaxSubscriptions; l > 0 && total > l {
		return overLimit(LimitSubscriptions, "more than %d subscriptions on one stream", l)
	}
	return nil
}

// newestSet returns the newest set of a type, as this client gets it.
func (s *Session) newestSet(typeURL string) *snapshot.Set {
	return s.newest.Set(typeURL, s.client.View)
}

// advance sends what may be sent now, in order.
func (s *Session) advance(now time.Time) error {
	if s.catchUp.waiting() {
		return nil
	}
	s.noteCompleted() // before the next pushes begin
	if s.atomic && !slices.ContainsFunc(s.types, (*typeState).busy) {
		s.pinned = s.newest
	}
	s.takeStep(now)
	s.advanceTypes(now)
	for s.takeStep(now) { // a step may need no response
		s.advanceTypes(now)
	}
	for _, t := range s.types {
		if s.removesLast(t) {
			s.removeUnused(now, t)
		}
		if s.ttl > 0 {
			s.heartbeat(now, t)
		}
	}
	s.reportSynced(now)
	return s.fault
}

func (s *Session) advanceTypes(now time.Time) {
	s.rest.waiting, s.pacing.waiting = false, false
	for _, t := range s.types {
		if t.phase == phaseRoutes && s.ordered() {
			s.updateClustersReady(now)
			s.updateExtensionsSent(now)
		}
		s.advanceType(now, t)
	}
}

// maxInFlight bounds the unacknowledged answers of a type.
const maxInFlight = 8

// advanceType sends what may be sent of one type: it begins a push when the type is idle,
// and continues the one under way.
func (s *Session) advanceType(now time.Time, t *typeState) {
	if t.idle() {
		to := s.sendable(t)
		if to == nil {
			return
		}
		if s.mustRest(now, t, to) {
			s.rest.waiting = true
			return
		}
		if s.mustPause(now, t, to) {
			s.pacing.waiting = true
			return
		}
		set := to.Set(t.typeURL, s.client.View)
		t.sub.names.share(set)
		if s.client.Delta {
			t.queue = s.composeDelta(now, t, set, to.Version())
		} else {
			t.queue = s.composeSotW(now, t, set, to.Version())
		}
		if len(t.queue) == 0 {
			s.completePush(t, set, to)
			return
		}
		t.push, t.splits = push{set: set, snapshot: to, began: now}, 0
	} else if set := t.latestSet(); set != nil && s.client.Delta && len(t.requested) > 0 && len(t.inFlight) < maxInFlight {
		for _, r := range s.answerDelta(t, set) {
			s.send(now, t, r)
		}
	}
	for len(t.queue) > 0 && (len(t.inFlight) == 0 || s.atomic) && !s.warmingUp(now, t) {
		next := t.queue[0]
		t.queue = t.queue[1:]
		t.warmUp = warmUp{}
		s.send(now, t, next)
	}
	if len(t.queue) == 0 {
		t.queue = nil
	}
}

// completePush notes that the client has a set.
func (s *Session) completePush(t *typeState, set *snapshot.Set, of *snapshot.Snapshot) {
	t.acked.set, t.acked.snapshot, t.acked.floor = set, of, of
	t.push, t.accepted, t.returned = push{}, nil, nil
	s.noteRoutes(t)
	if s.paces(t) {
		s.pacing.checked, s.pacing.set = nil, nil
	}
	// lookup may have taken a resource from a newer snapshot than the type was at.
	maps.DeleteFunc(t.acked.leftovers, func(name string, _ leftover) bool { return hasName(set, name) })
	for _, name := range slices.Sorted(maps.Keys(t.quarantine)) {
		if _, kept := t.acked.leftovers[name]; !kept && !hasName(set, name) {
			s.clearRefusal(t, name) // the client never had it, so nothing is left to remove
		}
	}
}

// send sends a response.
func (s *Session) send(now time.Time, t *typeState, r response) {
	if r.frame == nil {
		r.frame = s.completeSotW(t, &r)
	}
	if s.cfg.ResourceErrors && len(r.missing) > 0 {
		r.frame = s.withErrors(r.frame, r.missing)
	}
	if s.client.Family == Envoy && s.client.OnlyType != "" && s.client.View.Sources == (compile.Sources{}) && slices.ContainsFunc(r.frame.Upserts, needsADS) {
		s.fault = errNeedsADS
		return
	}
	s.pauseAfter(now, t, &r)
	s.nonce++
	t.lastNonce = s.nonce
	forWatch := s.onlyForWatch(t)
	t.inFlight = append(t.inFlight, inFlight{response: r, nonce: s.nonce, sent: now, forWatch: forWatch})
	to := t.push.snapshot
	if to == nil {
		to = s.newest
	}
	e := Effect{Frame: r.frame, Nonce: s.nonce, ForWatch: forWatch, Sent: Sent{
		TypeURL: t.typeURL, To: to.Version(),
		Resources: len(r.frame.Upserts), Removed: len(r.frame.Removed), Bytes: len(r.frame.Bytes),
	}}
	if t.acked.snapshot != nil {
		e.Sent.From = t.acked.snapshot.Version()
	}
	s.report(e)
	if t.typeURL == wire.ClusterType && s.ordered() {
		s.requestEndpoints(r.changed)
	}
}

// needsADS reports whether a resource sends its data plane to ADS for others.
func needsADS(r *snapshot.Resource) bool {
	body, err := compile.SourcedFrom(r.TypeURL, r.Body, compile.Sources{Cluster: "any"})
	return err == nil && !bytes.Equal(body, r.Body)
}

// errNeedsADS is for an Envoy that would refuse a listener because of its source, and then
// wait for ever. Other clients may follow the references on streams of their own.
var errNeedsADS = status.Error(codes.FailedPrecondition, "this group's resources refer to others, and a data plane without ADS must name its source: "+
	"put the bootstrap's cluster for this server in node.metadata muster.xds_cluster, as muster bootstrap envoy --per-type does")
