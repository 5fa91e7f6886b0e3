package session

import (
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// This file decides when an Envoy may get the published snapshot, and when an interim one. See "Between two revisions" in ../DESIGN.md.

// steps is how far an Envoy is on its way to the published snapshot.
type steps struct {
	// open are the areas in which it may have another revision than Session.newest.
	open snapshot.Areas
	// unplanned: it came back, and has yet to be compared with the published snapshot.
	unplanned bool
	// routes is the snapshot whose route configuration it has last accepted, or with which that was compared when it came back. In the
	// latter case shown is the mark that it had.
	routes snapshot.HeldType
	shown  *compile.GuardsMark
	// stuck is the last comparison after which no step was safe.
	stuck comparison
	// reported is the last Effect.Target.
	reported *snapshot.Snapshot
}

// comparison is all that the next step depends on. What the client holds changes only by a response, and so with the nonce.
type comparison struct {
	at, published *snapshot.Snapshot
	nonce         uint64
}

// takesSteps reports whether the client is an Envoy whose types can be put in order.
func (s *Session) takesSteps() bool { return s.client.Family == Envoy && s.ordered() }

// decidesAdmission reports whether a type's resources can admit or refuse a request. Listeners cannot change that for open connections.
func decidesAdmission(t *typeState) bool {
	return slices.Contains([]string{wire.SecretType, wire.ExtensionConfigType, wire.RouteConfigurationType, wire.VirtualHostType}, t.typeURL)
}

// noteReturn records what the first request of a type shows of an earlier stream.
func (s *Session) noteReturn(t *typeState, r *Request) {
	if !s.takesSteps() || !decidesAdmission(t) || s.published.GuardsMark() == "" {
		return
	}
	t.returned, s.steps.unplanned = s.newest, true
	t.unknown = !s.client.Delta && !s.newestSet(t.typeURL).Is(r.version)
	if t.typeURL != wire.RouteConfigurationType {
		return
	}
	s.steps.routes, s.steps.shown = snapshot.HeldType{Snapshot: s.newest, Unknown: t.unknown}, new(snapshot.GuardsMarkIn(r.version))
	r.versions(func(name, version []byte) {
		if string(name) == compile.RouteConfig {
			*s.steps.shown = snapshot.GuardsMarkIn(version)
		}
	})
}

// declaring reports whether an Envoy that came back has yet to say what it has of a type that decides admission. No timeout ends
// the wait for a type that it must have, given the others.
func (s *Session) declaring(now time.Time) bool {
	filters, config, hosts := s.find(wire.ExtensionConfigType), s.find(wire.RouteConfigurationType), s.find(wire.VirtualHostType)
	switch {
	case !strings.Contains(s.client.Agent, "/"): // every Envoy states its version; a tool that borrows the name may ask for a single type
		return false
	case config == nil:
		servesHTTP := hosts != nil || (filters != nil && filters.sub.has(plugin.ConsumerHeadersFilter))
		return servesHTTP || s.settling(now)
	case config.returned == nil: // it has no routes, or this stream has replaced them
		return false
	}
	return filters == nil || (s.client.Delta && hosts == nil)
}

// takeStep sets s.newest to what the client may get next, and reports whether that has changed.
func (s *Session) takeStep(now time.Time) (changed bool) {
	at, state := s.newest, &s.steps
	defer s.reportTarget()
	switch {
	case !s.takesSteps():
		s.newest = s.published
	case state.unplanned:
		s.newest = s.published // awaitsStep holds back what decides admission
		if !s.declaring(now) && !s.busyWithAdmission() {
			state.unplanned = false
			s.compare()
			return true
		}
	case at == s.published:
	case !slices.ContainsFunc(s.types, func(t *typeState) bool { return decidesAdmission(t) && t.phase == phaseRoutes }):
		s.newest = s.published // it has nothing yet, or has not said so
	case s.hasAnswered():
		if this := (comparison{at, s.published, s.nonce}); this != state.stuck {
			state.stuck = comparison{}
			s.reportSynced(now) // while changes keep coming, this is the only moment
			s.compare()
			if s.newest == at {
				state.stuck = this
			}
		}
	case !at.IsInterim() && !slices.ContainsFunc(s.types, func(t *typeState) bool { return t.returned != nil }):
		// Changes of one area follow each other without a wait.
		if open := state.open.With(s.published.AreasSince(at)...); !open.Mix() {
			s.newest, state.open = s.published, open
		}
	}
	return s.newest != at
}

// compare chooses the next snapshot for a client with nothing in flight that decides admission.
func (s *Session) compare() {
	s.newest, s.steps.open = s.published.Step(s.newest, s.held())
}

// reportTarget tells an agent which snapshot its Envoy is about to get.
func (s *Session) reportTarget() {
	if !s.cfg.ReportTargets || !s.takesSteps() || s.steps.reported == s.newest {
		return
	}
	// Only the request for the route configuration shows whether it has come back.
	if s.find(wire.RouteConfigurationType) != nil && !s.steps.unplanned && !s.newest.HostsOnly() {
		s.steps.reported = s.newest
		s.report(Effect{Target: s.newest})
	}
}

func (s *Session) busyWithAdmission() bool {
	return slices.ContainsFunc(s.types, func(t *typeState) bool { return decidesAdmission(t) && !t.idle() })
}

// hasAnswered reports whether the client has accepted or refused all of s.newest that decides admission.
func (s *Session) hasAnswered() bool {
	return !slices.ContainsFunc(s.types, func(t *typeState) bool {
		return decidesAdmission(t) && (!t.idle() || (t.acked.snapshot != s.newest && !s.awaitsStep(t)))
	})
}

// awaitsStep reports whether nothing of a type may be sent until the client has answered other types.
func (s *Session) awaitsStep(t *typeState) bool {
	if !decidesAdmission(t) && t.typeURL != wire.ListenerType {
		return false
	}
	return s.steps.unplanned || (s.newest.HostsOnly() && !s.rests(t))
}

// withinStep returns the snapshot that a type may get once the client has the clusters of another, or nil. Clusters go ahead while an Envoy
// that came back is compared, so that other one may be a revision that no step has reached.
func (s *Session) withinStep(t *typeState, to *snapshot.Snapshot) *snapshot.Snapshot {
	switch {
	case to == nil || !decidesAdmission(t) || (!s.newest.IsInterim() && t.returned == nil):
		return to
	case to.Version().Less(s.newest.Version()):
		return nil
	}
	return s.newest
}

// held returns what the client has. Nothing that decides admission may be in flight.
func (s *Session) held() snapshot.Held {
	held := snapshot.HeldAt(s.newest, !s.client.Delta)
	for _, t := range s.types {
		switch t.typeURL {
		case wire.SecretType:
			held.Secrets = s.heldOf(t)
		case wire.ExtensionConfigType:
			held.Filters = s.heldOf(t)
		case wire.VirtualHostType:
			held.Hosts = s.heldOf(t)
		}
		held.Returned = held.Returned || t.returned != nil
	}
	if routes := s.steps.routes; routes.Snapshot != nil {
		held.Mark = routes.Snapshot.GuardsMark()
		if held.InlineHosts {
			held.Hosts = routes
		}
	}
	if s.steps.shown != nil {
		held.Mark = *s.steps.shown
	}
	if held.Returned && s.steps.reported == nil && s.client.AgentAt != nil {
		held.Secrets.Snapshot = s.client.AgentAt
	}
	return held
}

// heldOf returns what the client has of one type.
func (s *Session) heldOf(t *typeState) snapshot.HeldType {
	held := snapshot.HeldType{Snapshot: t.acked.snapshot}
	switch {
	case held.Snapshot != nil:
	case t.returned != nil:
		// Agents hold the secrets that decide admission, and the mark shows those of client CAs.
		held.Snapshot, held.Unknown = t.returned, t.unknown && t.typeURL != wire.SecretType
	default:
		return snapshot.HeldType{Snapshot: s.newest}
	}
	except := func(name string, has serving) {
		if held.Except == nil {
			held.Except = map[string]snapshot.Version{}
		}
		held.Except[name] = snapshot.Version{Resource: has.resource, Unknown: has.unknown}
	}
	for name, has := range t.acked.stale {
		if r, _ := t.acked.set.Get(name); has.unknown || !r.SameContent(has.resource) {
			except(name, has)
		}
	}
	for name, f := range t.quarantine {
		except(name, s.servedInstead(t, f))
	}
	if t.typeURL == wire.VirtualHostType {
		for name, l := range t.acked.leftovers {
			except(name, serving{resource: l.resource, unknown: l.resource == nil})
		}
	}
	return held
}

// noteRoutes follows the answers to route configurations.
func (s *Session) noteRoutes(t *typeState) {
	if s.takesSteps() && t.typeURL == wire.RouteConfigurationType && t.quarantine[compile.RouteConfig] == nil {
		s.steps.routes, s.steps.shown = snapshot.HeldType{Snapshot: t.acked.snapshot}, nil
	}
}
