package fleet

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// RelayStates returns the relays below this server, the connected ones first, to report them
// upstream or to the other servers.
func (r *Registry) RelayStates() []*musterv1.RelayState {
	all := r.localRelays(true)
	slices.SortFunc(all, func(a, b *musterv1.RelayState) int {
		return cmp.Or(trueFirst(a.GetConnected(), b.GetConnected()), cmp.Compare(a.GetId(), b.GetId()), cmp.Compare(a.GetScope(), b.GetScope()))
	})
	for i, s := range all {
		all[i] = proto.CloneOf(s)
	}
	return all
}

// localRelays returns the relays below this server, with or without agents. Do not modify them.
func (r *Registry) localRelays(agents bool) []*musterv1.RelayState {
	now := r.cfg.Now()
	r.expireRelays(now)
	r.mu.RLock()
	defer r.mu.RUnlock()
	var own, others []*musterv1.RelayState
	for _, x := range r.relays.attached {
		if x.stream != 0 {
			own = append(own, x.state)
		} else {
			others = append(others, x.state)
		}
		others = append(others, x.below...)
	}
	others = append(others, r.relays.gone...)
	if !agents {
		own, others = withoutAgents(own), withoutAgents(others)
	}
	// A relay with a stream of its own here reports itself; other reports of it are older.
	return append(own, missingFrom(own, distinct(r.remembered(others, now)))...)
}

// withoutAgents modifies states.
func withoutAgents(states []*musterv1.RelayState) []*musterv1.RelayState {
	return slices.DeleteFunc(states, (*musterv1.RelayState).GetAgent)
}

// MergePeerRelays replaces the relays that another server reported.
func (r *Registry) MergePeerRelays(server string, states []*musterv1.RelayState) {
	r.mu.Lock()
	r.relays.ofPeers[server] = states
	r.mu.Unlock()
	r.setRelayVersions(states)
}

// relayReport is a relay as one server knows it.
type relayReport struct {
	*musterv1.RelayState
	server string
}

// relayReports returns the relays of all servers, the best reports first. A relay that moved
// has several.
func (r *Registry) relayReports(agents bool) (all []relayReport) {
	for _, s := range r.localRelays(agents) {
		all = append(all, relayReport{s, r.cfg.Server})
	}
	now := r.cfg.Now()
	r.mu.RLock()
	for _, server := range slices.Sorted(maps.Keys(r.relays.ofPeers)) {
		for _, s := range r.remembered(r.relays.ofPeers[server], now) {
			if agents || !s.GetAgent() {
				all = append(all, relayReport{s, server})
			}
		}
	}
	r.mu.RUnlock()
	slices.SortStableFunc(all, func(a, b relayReport) int { return bestFirst(a.RelayState, b.RelayState) })
	return all
}

// AllRelayStates returns what each server knows of its relays, without agents, whether or not they serve a group.
// Do not modify them.
func (r *Registry) AllRelayStates() (all []*musterv1.RelayState) {
	for _, report := range r.relayReports(false) {
		all = append(all, report.RelayState)
	}
	return all
}

// HasRelayWithout reports whether a connected relay or agent of any server has not reported a group.
func (r *Registry) HasRelayWithout(groupID string) bool {
	return slices.ContainsFunc(r.relayReports(true), func(s relayReport) bool {
		return s.GetConnected() && !slices.ContainsFunc(s.GetGroups(), func(v *musterv1.RelayedVersion) bool { return v.GetGroup() == groupID })
	})
}

// Relays returns the relays and agents of all servers that serve a group, by id.
func (r *Registry) Relays(groupID string) []*musterv1.Relay { return r.RelayLister()(groupID) }

// RelayLister returns a function like Relays that is cheaper for many groups. Its relays are those at the
// time of this call.
func (r *Registry) RelayLister() func(groupID string) []*musterv1.Relay {
	reports, rejected := r.relayReports(true), r.rejections()
	return func(groupID string) []*musterv1.Relay {
		g := r.find(groupID)
		if g == nil {
			return nil
		}
		return g.completeRelays(r.serving(groupID, reports, rejected), r.cfg.Now())
	}
}

// serving returns the best report of each relay that serves a group.
func (r *Registry) serving(groupID string, reports []relayReport, rejected rejections) (out []*musterv1.Relay) {
	ids, identities := map[string]bool{}, map[string]bool{}
	for _, s := range reports {
		i := slices.IndexFunc(s.GetGroups(), func(v *musterv1.RelayedVersion) bool { return v.GetGroup() == groupID })
		// The stored fleet of an earlier release has only the id, so a disconnected relay is matched by that.
		if i < 0 || identities[identityOf(s.RelayState)] || (!s.GetConnected() && (ids[s.GetId()] || r.leftBeforeCreation(s.RelayState, groupID))) {
			continue
		}
		v := s.GetGroups()[i]
		x := &musterv1.Relay{
			Id: s.GetId(), Server: s.server, Relay: s.GetRelay(), Connected: s.GetConnected(), Version: s.GetVersion(), Level: s.GetLevel(),
			Address: s.GetAddress(), ConnectedAt: s.GetConnectedAt(), LastSeen: s.GetLastSeen(),
			ServedEpoch: v.GetEpoch(), ServedRevision: v.GetRevision(), Agent: s.GetAgent(), Certificate: s.GetCertificate(),
		}
		if x.GetConnected() {
			x.FailingDependencies = s.GetFailingDependencies()
		} else {
			x.OfflineReason = rejected.reason(holderOf(s.RelayState), s.GetStopped(), s.GetLastSeen().AsTime())
		}
		ids[x.GetId()], identities[identityOf(s.RelayState)] = true, true
		out = append(out, x)
	}
	return out
}

// completeRelays adds the numbers of data planes and the lag to the group's relays, and orders them by id.
func (g *group) completeRelays(out []*musterv1.Relay, now time.Time) []*musterv1.Relay {
	type kind struct {
		id    string
		agent bool
	}
	byKind := make(map[kind]*musterv1.Relay, len(out))
	for _, x := range out {
		byKind[kind{x.GetId(), x.GetAgent()}] = x
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, p := range g.all() {
		last := len(p.hops) - 1
		if !p.live() || last < 0 {
			continue
		}
		if x := byKind[kind{p.hops[last].relay, p.agent}]; x != nil {
			x.DataPlanes++
		}
		if p.agent && last > 0 { // an agent is part of its data plane, which so belongs to the agent's relay
			if x := byKind[kind{p.hops[last-1].relay, false}]; x != nil {
				x.DataPlanes++
			}
		}
	}
	for _, x := range out {
		x.Lag = g.lag(Version{Epoch: x.GetServedEpoch(), Revision: x.GetServedRevision()}, now)
	}
	slices.SortStableFunc(out, func(a, b *musterv1.Relay) int { return cmp.Compare(a.GetId(), b.GetId()) })
	return out
}

// leftBeforeCreation reports whether a disconnected relay served a deleted group: the group with
// its id does not exist, or was created after the relay was last seen.
func (r *Registry) leftBeforeCreation(s *musterv1.RelayState, groupID string) bool {
	g := r.find(groupID)
	if g == nil {
		return true
	}
	if r.cfg.ExistsSince != nil {
		if since, ok := r.cfg.ExistsSince(groupID); ok {
			return s.GetLastSeen().AsTime().Before(since)
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return s.GetLastSeen().AsTime().Before(g.created)
}

// remembered returns the relays without the disconnected ones that have expired, and without the
// groups in which an operator removed them. The caller holds r.mu.
func (r *Registry) remembered(states []*musterv1.RelayState, now time.Time) (out []*musterv1.RelayState) {
	for _, s := range states {
		if s.GetConnected() {
			out = append(out, s)
			continue
		}
		seen := s.GetLastSeen().AsTime()
		if r.cfg.expired(seen, s.GetCertificate(), now) {
			continue
		}
		forgotten := func(v *musterv1.RelayedVersion) bool { return r.forgot(v.GetGroup(), s.GetId(), s.GetStopped(), seen) }
		if slices.ContainsFunc(s.GetGroups(), forgotten) {
			s = proto.CloneOf(s)
			s.Groups = slices.DeleteFunc(s.GetGroups(), forgotten)
			if len(s.GetGroups()) == 0 {
				continue
			}
		}
		out = append(out, s)
	}
	return out
}

// pruneGone removes the disconnected relays that have expired or come back, and the oldest above
// the limit. Agents have a limit of their own, so that they do not displace relays. The caller
// holds r.mu.
func (r *Registry) pruneGone(now time.Time) {
	var back []*musterv1.RelayState
	for _, x := range r.relays.attached {
		back = append(append(back, x.state), x.below...)
	}
	kept := map[bool]int{}
	r.relays.gone = slices.DeleteFunc(missingFrom(back, distinct(r.remembered(r.relays.gone, now))), func(s *musterv1.RelayState) bool {
		kept[s.GetAgent()]++
		return kept[s.GetAgent()] > r.cfg.RememberOffline
	})
}

// reportKey is equal for two reports of one relay. The stored fleet of an earlier release has no scopes, so
// the groups substitute for them.
func reportKey(s *musterv1.RelayState) string {
	key := identityOf(s)
	if s.GetScope() == "" && s.GetCertificate() == nil && len(s.GetGroups()) == 1 {
		key += "\x00" + s.GetGroups()[0].GetGroup()
	}
	return key
}

// distinct returns the best report of each relay, the best first. It reorders states.
func distinct(states []*musterv1.RelayState) []*musterv1.RelayState {
	slices.SortStableFunc(states, bestFirst)
	seen := map[string]bool{}
	return slices.DeleteFunc(states, func(s *musterv1.RelayState) bool {
		key := reportKey(s)
		again := seen[key]
		seen[key] = true
		return again
	})
}

// missingFrom returns those of states whose relay is not in known.
func missingFrom(known, states []*musterv1.RelayState) []*musterv1.RelayState {
	keys := make(map[string]bool, len(known))
	for _, s := range known {
		keys[reportKey(s)] = true
	}
	return slices.DeleteFunc(slices.Clone(states), func(s *musterv1.RelayState) bool { return keys[reportKey(s)] })
}

// bestFirst orders reports: the connected first, then the newest.
func bestFirst(a, b *musterv1.RelayState) int {
	return cmp.Or(trueFirst(a.GetConnected(), b.GetConnected()), b.GetLastSeen().AsTime().Compare(a.GetLastSeen().AsTime()))
}

func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// disconnected returns the relays as not connected.
func disconnected(states ...*musterv1.RelayState) []*musterv1.RelayState {
	out := slices.Clone(states)
	for i, s := range out {
		if s.GetConnected() {
			out[i] = proto.CloneOf(s)
			out[i].Connected = false
		}
	}
	return out
}

// scopeWithin reports whether every group of a scope is in the outer one.
func scopeWithin(scope, outer string) bool {
	groups := strings.Split(outer, "/")
	return outer == "" || !slices.ContainsFunc(strings.Split(scope, "/"), func(g string) bool { return !slices.Contains(groups, g) })
}
