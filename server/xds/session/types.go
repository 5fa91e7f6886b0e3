package session

import "github.com/musterhq/muster/wire"

// phase is when a type is sent in relation to the others.
type phase uint8

const (
	// phaseClusters: clusters and what they need go first.
	phaseClusters phase = iota
	// phaseRoutes: what refers to clusters waits until the client has them.
	phaseRoutes
	// phaseAny: types that muster does not know wait for nothing.
	phaseAny
	// phaseManifest: the manifest goes after everything else.
	phaseManifest
)

// typeRules says how a type is sent.
type typeRules struct {
	typeURL string
	phase   phase
	// removedLast: removals go in responses of their own, after the routes that used the
	// removed resources were replaced. Other types are replaced in one response: Envoy
	// refuses a domain that is in two virtual hosts, or a port in two listeners.
	removedLast bool
	// complete: a state-of-the-world response holds all resources, and the client removes
	// the others. The protocol says so of clusters and listeners; Envoy treats scoped
	// routes in the same way.
	complete bool
	// legacyWildcard: a first request without names subscribes to everything.
	legacyWildcard bool
}

// knownTypes are the types that muster knows, in the order of sending.
var knownTypes = [...]typeRules{
	{typeURL: wire.ClusterType, phase: phaseClusters, removedLast: true, complete: true, legacyWildcard: true},
	{typeURL: wire.EndpointType, phase: phaseClusters, removedLast: true},
	{typeURL: wire.SecretType, phase: phaseClusters, removedLast: true},
	{typeURL: wire.ExtensionConfigType, phase: phaseRoutes, removedLast: true},
	{typeURL: wire.ListenerType, phase: phaseRoutes, complete: true, legacyWildcard: true},
	{typeURL: ScopedRouteType, phase: phaseRoutes, complete: true, legacyWildcard: true},
	{typeURL: wire.RouteConfigurationType, phase: phaseRoutes},
	{typeURL: wire.VirtualHostType, phase: phaseRoutes, legacyWildcard: true},
	// Envoy asks for these first, so nothing may depend on their request. See sendable.
	{typeURL: wire.RuntimeType, phase: phaseAny},
}

// ScopedRouteType is the type of SRDS, which muster serves and does not compile.
const ScopedRouteType = "type.googleapis.com/envoy.config.route.v3.ScopedRouteConfiguration"

// TypeURLs returns the types that muster knows.
func TypeURLs() []string {
	urls := []string{wire.ManifestType}
	for _, r := range knownTypes {
		urls = append(urls, r.typeURL)
	}
	return urls
}

// rulesOf returns how a type is sent, and its rank in the order of sending.
func rulesOf(typeURL string) (rules typeRules, rank int) {
	for i, r := range knownTypes {
		if r.typeURL == typeURL {
			return r, i
		}
	}
	if typeURL == wire.ManifestType {
		return typeRules{typeURL: typeURL, phase: phaseManifest, legacyWildcard: true}, len(knownTypes) + 1
	}
	return typeRules{typeURL: typeURL, phase: phaseAny}, len(knownTypes)
}
