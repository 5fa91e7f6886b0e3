package session

import (
	"iter"

	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// closeRefusedHosts returns the responses that give the client a closed virtual host for each refused one of
// which it has no version. Muster's own data planes do that themselves.
func (s *Session) closeRefusedHosts(t *typeState, refused []*snapshot.Resource) []response {
	if t.typeURL != wire.VirtualHostType || s.atomic || !s.client.Delta {
		return nil
	}
	var closed []*snapshot.Resource
	for _, r := range refused {
		// The refused response may have repeated a virtual host that the client has.
		_, stale := t.acked.stale[r.Name]
		if s.lastGood(t, r).exists() || (!stale && t.servingBefore(r) != nil) {
			continue
		}
		if body := wire.ClosedVirtualHost(r.Body); body != nil {
			closed = append(closed, snapshot.NewResource(r.TypeURL, r.Name, wire.Version{}, body))
		}
	}
	return s.replacements(t, closed)
}

// servedInstead returns what the client has in place of a refused resource.
func (s *Session) servedInstead(t *typeState, f *refusal) serving {
	if f.lastGood.exists() || !s.switchesHosts(t) {
		return f.lastGood
	}
	return serving{resource: snapshot.NewResource(t.typeURL, f.resource.Name, wire.Version{}, wire.ClosedVirtualHost(f.resource.Body))}
}

// switchesHosts reports whether a type is that of an Envoy's virtual hosts. One of those takes the requests of another that is missing,
// so they change in one response.
func (s *Session) switchesHosts(t *typeState) bool {
	return t.typeURL == wire.VirtualHostType && s.client.Delta && s.takesSteps()
}

// outdatedIn returns the resources of a set in whose place the client keeps an earlier version.
func (t *typeState) outdatedIn(set *snapshot.Set) (names []string) {
	for name, f := range t.quarantine {
		if f.lastGood.exists() && hasName(set, name) {
			names = append(names, name)
		}
	}
	return names
}

// closeCoveredHosts holds back the removal of each virtual host whose requests could reach one of the outdated ones. It returns the
// other removals, and the responses that close those hosts, which become leftovers. had are the leftovers so far.
func (s *Session) closeCoveredHosts(t *typeState, removed []string, had map[string]leftover, outdated []string) (rest []string, _ []response) {
	if !s.switchesHosts(t) || len(outdated) == 0 {
		return removed, nil
	}
	wider := compile.CoveringHosts(outdated)
	var closed []*snapshot.Resource
	for _, name := range removed {
		body := wire.ClosedVirtualHost(compile.HostWithoutRoutes(name, compile.DomainsOfName(name)))
		if body == nil || !wider(name) {
			rest = append(rest, name)
			continue
		}
		r := snapshot.NewResource(t.typeURL, name, wire.Version{}, body)
		if !r.SameContent(had[name].resource) {
			closed = append(closed, r)
		}
		t.setLeftover(name, leftover{resource: r})
	}
	return rest, s.replacements(t, closed)
}

// noteNewHosts marks the changed virtual hosts that a returning client does not list as missing. Otherwise it
// would count as having some version of them, and a refused one would not be closed.
func (t *typeState) noteNewHosts(r *Request, changed iter.Seq2[string, *snapshot.Resource]) {
	if t.typeURL != wire.VirtualHostType {
		return
	}
	lacking := map[string]bool{}
	for name, res := range changed {
		if res != nil && t.sub.has(name) {
			lacking[name] = true
		}
	}
	if len(lacking) > 0 {
		r.versions(func(name, _ []byte) { delete(lacking, string(name)) })
	}
	for name := range lacking {
		t.setStale(name, serving{})
	}
}
