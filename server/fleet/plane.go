package fleet

import (
	"cmp"
	"container/list"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/manual"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/xds"
	"github.com/musterhq/muster/wire"
)

// These limits bound the memory that one data plane takes.
const (
	// streamLimit applies when a stream does not tell the server's limit.
	streamLimit  = 1000
	typeLimit    = 32
	refusalLimit = 64
	// objectLimit bounds the objects listed for a refused resource. A filter with every
	// credential comes from thousands.
	objectLimit = 64
	// nameLimit bounds the name of a refused resource, in bytes.
	nameLimit = 4096
)

// Short names of the states.
const (
	synced  = musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED
	stale   = musterv1.DataPlaneState_DATA_PLANE_STATE_STALE
	nacked  = musterv1.DataPlaneState_DATA_PLANE_STATE_NACKED
	offline = musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE
)

// plane is one data plane, connected to this server or reported by another server or a
// relay. Its group's mutex guards it.
type plane struct {
	id      string
	server  string      // the server that it is, or was last, connected to
	streams []*stream   // the live ones, oldest first
	info    *xds.Stream // the newest one
	// untracked is set when it has had a stream that streams had no room for, until it is offline.
	untracked bool
	// elsewhere is set while it is connected to another server or a relay.
	elsewhere bool
	// stopped is set when it announced its stop, agent when the last hop is its own agent.
	stopped, agent bool
	certificate    *musterv1.ClientCertificate // immutable; nil when unknown
	self           selfReport
	// warnings are set when another server reports the data plane.
	warnings    []string
	hops        []hop         // the relays between the server and the data plane
	relayStream uint64        // the stream on which a relay last reported it
	seq         uint64        // number of its last change
	described   uint64        // number of its last change that was more than progress
	element     *list.Element // in group.changes
	roster      *roster       // nil while it is offline, or reported without a number
	place       int           // in roster

	lastTypes []typeState // of the last stream that ended, or as reported
	refusals  []refusal   // by type URL and name
	acked     Version     // the lowest acknowledged version of all types of all streams
	// ahead is a version that the data plane has and this server did not have when it
	// connected. An acknowledgement clears it.
	ahead     Version
	connected time.Time
	seen      time.Time
	ackedAt   time.Time // when acked last increased; zero when unknown
	// awaitedUntil is when waits stop counting it, if it is offline.
	awaitedUntil time.Time
}

// stream is a live stream. Most data planes have one, of ADS; gRPC has one per target, Envoy
// without ADS one per type.
type stream struct {
	id      uint64
	typeURL string      // empty for ADS
	types   []typeState // by type URL; few, so a slice beats a map
	// listeners are the names that a proxyless gRPC client or server subscribes to.
	listeners []string
}

type typeState struct {
	url           string
	acked         Version
	sent          Version
	subscriptions int
	wildcard      bool
}

type refusal struct {
	typeURL, name string
	stream        uint64
	msg           *musterv1.Refusal
}

func (p *plane) live() bool { return len(p.streams) > 0 || p.elsewhere }

// atStreamLimit reports whether the data plane may need streams that were refused or are not
// tracked. What it has acknowledged on the others then says nothing about what it serves.
func (p *plane) atStreamLimit() bool {
	return len(p.streams) > 0 && (p.untracked || len(p.streams) >= maxStreams(p.info))
}

func maxStreams(s *xds.Stream) int { return cmp.Or(s.MaxStreams, streamLimit) }

// preferredTo reports whether p is a better report of a data plane than o, from another
// server or relay: the one where it is connected wins, then the newest. An Envoy without ADS may have
// streams to several servers; the one with its listeners wins. Of two connections the later one wins,
// as the other may have broken unnoticed and still has events.
func (p *plane) preferredTo(o *plane) bool {
	if p.live() != o.live() {
		return p.live()
	}
	if p.live() && p.startedUp() != o.startedUp() {
		return p.startedUp()
	}
	if p.live() && !p.connected.Equal(o.connected) {
		return p.connected.After(o.connected)
	}
	if !p.live() && p.stopped == o.stopped && p.connected.Equal(o.connected) && !p.awaitedUntil.Equal(o.awaitedUntil) {
		return p.awaitedUntil.After(o.awaitedUntil) // servers differ in when they last saw one connection
	}
	return p.seen.After(o.seen)
}

// newest returns the newest version that the data plane is known to have.
func (p *plane) newest() Version {
	if p.acked.Less(p.ahead) {
		return p.ahead
	}
	return p.acked
}

// state compares the data plane with the group's current version. One with a version that
// the control plane never had accepts nothing from it, so it is stale.
func (p *plane) state(g *group) musterv1.DataPlaneState {
	switch {
	case !p.live():
		return offline
	case len(p.refusals) > 0:
		return nacked
	case p.startedUp() && !p.acked.Less(g.current) && g.versionExists(p.newest()):
		return synced
	default:
		return stale
	}
}

// offlineReason returns why the data plane is offline; unspecified if it is not.
func (p *plane) offlineReason(g *group, rejected rejections) musterv1.OfflineReason {
	if p.live() {
		return musterv1.OfflineReason_OFFLINE_REASON_UNSPECIFIED
	}
	return rejected.reason(holderKey{false, g.id, p.id}, p.stopped, p.seen)
}

// startedUp reports whether the acknowledged version covers the whole configuration. A
// starting Envoy acknowledges its clusters before it subscribes to listeners. gRPC and the
// gateway acknowledge nothing before they have subscribed to all they need.
func (p *plane) startedUp() bool {
	envoy := isEnvoy(p.info.UserAgent)
	if p.elsewhere {
		return coversAll(p.lastTypes, envoy)
	}
	return slices.ContainsFunc(p.streams, func(s *stream) bool { return coversAll(s.types, envoy) })
}

// coversAll reports whether a data plane with these subscriptions has started up.
func coversAll(types []typeState, envoy bool) bool {
	return slices.ContainsFunc(types, func(t typeState) bool { return !envoy || t.url == wire.ListenerType })
}

func (p *plane) stream(id uint64) *stream {
	for _, s := range p.streams {
		if s.id == id {
			return s
		}
	}
	return nil
}

// removeStream removes a stream and its refusals.
func (p *plane) removeStream(id uint64) {
	if len(p.streams) == 1 {
		p.lastTypes = p.types()
	}
	p.streams = slices.DeleteFunc(p.streams, func(s *stream) bool { return s.id == id })
	if p.live() {
		p.refusals = slices.DeleteFunc(p.refusals, func(r refusal) bool { return r.stream == id })
	}
}

// findOrAddType returns nil when there are too many types.
func (s *stream) findOrAddType(url string) *typeState {
	i, ok := slices.BinarySearchFunc(s.types, url, func(t typeState, url string) int { return cmp.Compare(t.url, url) })
	if !ok {
		if len(s.types) >= typeLimit {
			return nil
		}
		s.types = slices.Insert(s.types, i, typeState{url: url})
	}
	return &s.types[i]
}

// types merges the types of all streams: the lowest versions and the sum of subscriptions.
// Of an offline data plane it returns the last types.
func (p *plane) types() []typeState {
	switch len(p.streams) {
	case 0:
		return p.lastTypes
	case 1:
		return slices.Clone(p.streams[0].types)
	}
	var all []typeState
	for _, s := range p.streams {
		for _, t := range s.types {
			i, ok := slices.BinarySearchFunc(all, t.url, func(t typeState, url string) int { return cmp.Compare(t.url, url) })
			if !ok {
				all = slices.Insert(all, i, t)
				continue
			}
			m := &all[i]
			m.acked, m.sent = older(m.acked, t.acked), older(m.sent, t.sent)
			m.subscriptions += t.subscriptions
			m.wildcard = m.wildcard || t.wildcard
		}
	}
	return all
}

func older(a, b Version) Version {
	if b.Less(a) {
		return b
	}
	return a
}

// updateAcked recomputes acked and reports whether it changed.
func (p *plane) updateAcked() bool {
	before, first := p.acked, true
	for _, s := range p.streams {
		for _, t := range s.types {
			if first || t.acked.Less(p.acked) {
				p.acked, first = t.acked, false
			}
		}
	}
	if p.atStreamLimit() {
		p.acked = Version{}
	}
	if before.Less(p.acked) {
		p.ackedAt = p.seen
	}
	return before != p.acked
}

func (p *plane) addRefusal(r refusal) {
	i, ok := p.findRefusal(r.typeURL, r.name)
	switch {
	case ok:
		p.refusals[i] = r
	case len(p.refusals) < refusalLimit:
		p.refusals = slices.Insert(p.refusals, i, r)
	}
}

// removeRefusal reports whether there was a refusal.
func (p *plane) removeRefusal(typeURL, name string) bool {
	i, ok := p.findRefusal(typeURL, name)
	if ok {
		p.refusals = slices.Delete(p.refusals, i, i+1)
	}
	return ok
}

func (p *plane) findRefusal(typeURL, name string) (int, bool) {
	return slices.BinarySearchFunc(p.refusals, refusal{typeURL: typeURL, name: name}, func(a, b refusal) int {
		return cmp.Or(cmp.Compare(a.typeURL, b.typeURL), cmp.Compare(a.name, b.name))
	})
}

// reached reports whether the data plane acknowledged target and refuses none of its content.
// Refusals of earlier revisions do not count, so that they do not block the author of target.
// One that is ahead of the control plane has not reached it.
func (p *plane) reached(target Version, g *group) bool {
	return p.syncState().reached(target, g) && !p.refusesContentOf(target)
}

// refusesContentOf reports whether the data plane refuses something that target changed, or a
// port, without which it serves nothing.
func (p *plane) refusesContentOf(target Version) bool {
	return slices.ContainsFunc(p.refusals, func(r refusal) bool { return r.msg.GetRevision() == target.Revision || r.closesPort() })
}

// closesPort reports whether one of the group's own listeners was refused and the data plane
// has no earlier version of it, for example because the port is in use.
func (r refusal) closesPort() bool {
	own := r.name == compile.ListenerHTTP || r.name == compile.ListenerHTTPS || r.name == wire.InternalTLS
	return r.typeURL == wire.ListenerType && own && r.msg.GetServingVersion() == ""
}

// message describes the data plane. Of opts it reads Types and Health.
func (p *plane) message(g *group, now time.Time, opts ListOptions) *musterv1.DataPlane {
	m := &musterv1.DataPlane{
		Id:            p.id,
		Group:         g.id,
		State:         p.state(g),
		Revision:      p.newest().Revision,
		Epoch:         p.newest().Epoch,
		GroupRevision: g.current.Revision,
		// Tells groups apart that had the same id one after the other.
		GroupCreatedAt: stamp(g.created),
		UserAgent:      p.info.UserAgent,
		Level:          p.info.Level,
		Protocol:       p.info.Protocol,
		Address:        p.info.Address,
		ConnectedAt:    stamp(p.connected),
		LastSeen:       stamp(p.seen),
		AckedAt:        stamp(p.ackedAt),
		Server:         p.server,
		Lag:            g.lag(p.acked, now),
		Hops:           p.hopMessages(g, now),
		OfflineReason:  p.offlineReason(g, nil),
		Certificate:    p.certificate,
		Agent:          p.agent,
		Labels:         p.info.Labels,
		Stageable:      p.info.Stageable,
	}
	p.self.addTo(m, opts)
	if p.awaited(now) {
		m.AwaitedFor = durationpb.New(p.awaitedUntil.Sub(now))
	}
	if n := len(m.Hops); n > 0 {
		m.Relay = m.Hops[n-1].Relay
	}
	for _, r := range p.refusals {
		m.Refusals = append(m.Refusals, r.msg)
	}
	m.Warnings = p.warn(g)
	if p.atStreamLimit() {
		m.Warnings = append(slices.Clip(m.Warnings), fmt.Sprintf(
			"it has reached the limit of %d streams and may lack certificates or nodes; use ADS (no --per-type), or raise xds_streams_per_connection", maxStreams(p.info)))
	}
	if has := p.newest(); !g.versionExists(has) && !slices.ContainsFunc(m.Warnings, isAheadWarning) {
		m.Warnings = append(m.Warnings[:len(m.Warnings):len(m.Warnings)], fmt.Sprintf("%s: it has version %s, the newest here is %s, and it rejects older versions; see %s",
			aheadOfCluster, has, g.current, manual.URL("docs/on-call/recovery.md#data-planes-that-are-ahead")))
	}
	if p.live() {
		m.Warnings = append(m.Warnings[:len(m.Warnings):len(m.Warnings)], vulnerabilities(p.info.UserAgent)...)
	}
	if !opts.Types {
		return m
	}
	for _, t := range p.types() {
		status := t.message()
		status.State = p.typeState(t, g.current)
		m.Types = append(m.Types, status)
	}
	return m
}

// message leaves out the state, which follows from the data plane and the group.
func (t typeState) message() *musterv1.TypeStatus {
	return &musterv1.TypeStatus{
		TypeUrl:       t.url,
		AckedRevision: t.acked.Revision,
		SentRevision:  t.sent.Revision,
		Subscriptions: uint32(t.subscriptions),
		Wildcard:      t.wildcard,
	}
}

const aheadOfCluster = "ahead of the control plane"

func isAheadWarning(warning string) bool { return strings.HasPrefix(warning, aheadOfCluster) }

// warningLimit bounds the warnings of one data plane.
const warningLimit = 50

// warn returns what the data plane cannot honour of its subscriptions.
func (p *plane) warn(g *group) []string {
	if len(p.streams) > 0 && p.info.Warnings != nil {
		return p.info.Warnings()
	}
	if len(p.streams) == 0 || g.warnings == nil {
		return p.warnings
	}
	var names []string
	for _, s := range p.streams { // gRPC has one for each target
		names = append(names, s.listeners...)
	}
	if len(names) == 0 {
		return nil
	}
	slices.Sort(names)
	all := g.warnings(g.id, slices.Compact(names))
	if n := len(all) - warningLimit; n > 0 {
		all = append(all[:warningLimit:warningLimit], fmt.Sprintf("and %d more", n))
	}
	return all
}

func (p *plane) typeState(t typeState, current Version) musterv1.DataPlaneState {
	i, refused := p.findRefusal(t.url, "")
	refused = refused || i < len(p.refusals) && p.refusals[i].typeURL == t.url
	switch {
	case !p.live():
		return offline
	case refused:
		return nacked
	case t.acked.Less(current):
		return stale
	default:
		return synced
	}
}

func stamp(t time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(t)
}
