package snapshot

import (
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// This file finds what differs, of all that decides admission, between what an Envoy holds and a snapshot.

// Held is what an Envoy has of the types that decide admission.
type Held struct {
	// Hosts, Filters and Secrets are its virtual hosts, extension configurations and secrets.
	Hosts, Filters, Secrets HeldType
	// Mark is that of its route configuration.
	Mark compile.GuardsMark
	// InlineHosts is set if it gets the virtual hosts together with the route configuration.
	InlineHosts bool
	// Returned is set while it has resources of an earlier stream that have not been brought up to date.
	Returned bool
}

// HeldType is what an Envoy has of one type: the resources of a snapshot, with exceptions.
type HeldType struct {
	Snapshot *Snapshot
	// Except has the resources that it holds in place of the snapshot's, by name.
	Except map[string]Version
	// Unknown is set if any of its resources may differ from the snapshot's.
	Unknown bool
}

// Version is what an Envoy has of one resource. The zero value is nothing.
type Version struct {
	Resource *Resource
	// Unknown is set if it has some content from an earlier stream.
	Unknown bool
}

func (v Version) body() []byte {
	if v.Resource == nil {
		return nil
	}
	if v.Resource.compiled != nil {
		return v.Resource.compiled
	}
	return v.Resource.Body
}

// HeldAt returns what an Envoy holds that has exactly a snapshot.
func HeldAt(s *Snapshot, inlineHosts bool) Held {
	all := HeldType{Snapshot: s}
	return Held{Hosts: all, Filters: all, Secrets: all, Mark: s.GuardsMark(), InlineHosts: inlineHosts}
}

// compiled returns the resources of a type for the incremental protocol, without the variants of single data planes.
func (s *Snapshot) compiled(typeURL string) *Set {
	return s.Set(typeURL, View{Client: compile.ViewDelta})
}

// get returns what is held of a resource.
func (h HeldType) get(typeURL, name string) Version {
	if v, found := h.Except[name]; found {
		return v
	}
	r, found := h.Snapshot.compiled(typeURL).Get(name)
	if h.Unknown {
		return Version{Unknown: found}
	}
	return Version{Resource: r}
}

// difference is a resource that an Envoy holds, or is to get. next is nil if it is to lose it.
type difference struct {
	typeURL, name string
	held, next    Version
}

// differences yields the resources in which a snapshot differs from what is held, in no order.
func (h HeldType) differences(typeURL string, to *Snapshot) iter.Seq[difference] {
	from, set := h.Snapshot.compiled(typeURL), to.compiled(typeURL)
	return func(yield func(difference) bool) {
		names := slices.Collect(maps.Keys(h.Except))
		for name := range set.Changes(from) {
			names = append(names, name)
		}
		if h.Unknown {
			for r := range from.All() {
				names = append(names, r.Name)
			}
		}
		slices.Sort(names)
		for _, name := range slices.Compact(names) {
			next, _ := set.Get(name)
			d := difference{typeURL, name, h.get(typeURL, name), Version{Resource: next}}
			if (d.held.Unknown || !d.held.Resource.SameContent(next)) && !yield(d) {
				return
			}
		}
	}
}

// besideRoutes yields the differences in extension configurations and secrets.
func (h Held) besideRoutes(to *Snapshot) iter.Seq[difference] {
	return func(yield func(difference) bool) {
		for d := range h.Filters.differences(wire.ExtensionConfigType, to) {
			if !yield(d) {
				return
			}
		}
		h.Secrets.differences(wire.SecretType, to)(yield)
	}
}

// Areas are parts of a configuration that decide admission. Envoy changes each at once, but not two of them together.
// The zero value has none.
type Areas []string

// The names of areas, besides those of the ECDS resources about consumers.
const (
	areaRoutes       = "routes"
	areaRules        = "global rules"
	areaCertificates = "client certificates"
	areaCredentials  = "credentials"
	// areaOwnSwitch is the route configuration's switch for consumers' own restrictions.
	areaOwnSwitch = "switch of own restrictions"
	// areaOfRoutes and areaOfRules precede the name of a guard whose configuration is outside the routes.
	areaOfRoutes = "routes/"
	areaOfRules  = "global rules/"
)

// With returns the union of two lists.
func (a Areas) With(more ...string) Areas {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, more))))
}

// Mix reports whether an Envoy could have some of the areas of one revision and the others of another.
func (a Areas) Mix() bool { return len(a) > 1 }

// count returns how many areas have a prefix.
func (a Areas) count(prefix string) (n int) {
	for _, name := range a {
		if strings.HasPrefix(name, prefix) {
			n++
		}
	}
	return n
}

// area returns the name of the area in which a difference lies, or "" if it decides nothing about admission.
func (d difference) area() string {
	switch guard, global := plugin.ExternalGuard(d.typeURL, d.name); {
	case compile.HoldsCredentials(d.typeURL, d.name):
		return areaCredentials
	case d.typeURL == wire.ExtensionConfigType && slices.Contains(consumerFilters(), d.name):
		return d.name
	case guard == "":
		return ""
	case global:
		return areaOfRules + guard
	default:
		return areaOfRoutes + guard
	}
}

func consumerFilters() []string {
	return []string{plugin.ConsumerHeadersFilter, plugin.ConsumerGroupsFilter, plugin.OwnRestrictionsFilter}
}

// areas returns those in which a snapshot may differ from what is held. It decodes no resource. It returns none unless both have a mark.
func (h Held) areas(to *Snapshot) (areas Areas) {
	mark := to.GuardsMark()
	if mark == "" || h.Mark == "" {
		return nil
	}
	areas = h.markedAreas(mark)
	if h.Hosts.Unknown || len(h.Hosts.Except) > 0 || !h.Hosts.Snapshot.compiled(wire.VirtualHostType).Same(to.compiled(wire.VirtualHostType)) {
		areas = append(areas, areaRoutes)
	}
	for d := range h.besideRoutes(to) {
		if area := d.area(); area != "" && !slices.Contains(areas, area) {
			areas = append(areas, area)
		}
	}
	return areas
}

// markedAreas returns the areas that a mark shows to differ. Client certificates do so until Envoy has accepted all that demands them.
func (h Held) markedAreas(mark compile.GuardsMark) (areas Areas) {
	if !h.Mark.SameRules(mark) {
		areas = append(areas, areaRules)
	}
	_, lacksRule := h.Filters.Except[compile.ClientCertificates]
	lacksCA := slices.ContainsFunc(slices.Collect(maps.Keys(h.Secrets.Except)), compile.IsClientCA)
	if !h.Mark.SameClientCertificates(mark) || lacksRule || lacksCA {
		areas = append(areas, areaCertificates)
	}
	if !h.Mark.SameOwnRestrictions(mark) {
		areas = append(areas, areaOwnSwitch)
	}
	return areas
}

// replacesGuard reports whether a difference changes an external guard that routes of both revisions may name. One that only comes or
// goes does not: a route that names a missing guard refuses its requests.
func (d difference) replacesGuard() bool {
	if d.held.Unknown {
		return true
	}
	if d.typeURL == wire.SecretType {
		return d.held.Resource != nil && d.next.Resource != nil
	}
	next := compile.Entries(d.next.body())
	for name, old := range compile.Entries(d.held.body()) {
		if now, stays := next[name]; stays && now != old {
			return true
		}
	}
	return false
}

// changedConsumers returns the consumers whose group, restrictions or headers differ.
func (h Held) changedConsumers(to *Snapshot, changed []difference) map[string]bool {
	consumers := map[string]bool{}
	var restrictions []string
	for _, d := range changed {
		old, now := compile.Entries(d.held.body()), compile.Entries(d.next.body())
		for _, name := range slices.AppendSeq(slices.Collect(maps.Keys(old)), maps.Keys(now)) {
			switch {
			case old[name] == now[name]:
			case d.name != plugin.OwnRestrictionsFilter:
				consumers[name] = true
			case old[name] != "" && now[name] != "": // the others show in their consumers' headers
				restrictions = append(restrictions, name)
			}
		}
	}
	if len(restrictions) == 0 {
		return consumers
	}
	headers := HeldType{Snapshot: to}.get(wire.ExtensionConfigType, plugin.ConsumerHeadersFilter)
	for name, entry := range compile.Entries(headers.body()) {
		if slices.ContainsFunc(restrictions, func(restriction string) bool { return strings.Contains(entry, restriction) }) {
			consumers[name] = true
		}
	}
	return consumers
}

// GuardSecretsAt returns what an agent uses in place of the snapshot's secrets while its Envoy is at another, by name. That is no
// credential unless both have it, and the other's configuration of a guard that both have.
func (s *Snapshot) GuardSecretsAt(other *Snapshot) map[string]*Resource {
	secrets := map[string]*Resource{}
	for d := range (HeldType{Snapshot: other}).differences(wire.SecretType, s) {
		switch area := d.area(); {
		case area == areaCredentials:
			secrets[d.name] = nil
		case area != "" && d.replacesGuard():
			secrets[d.name] = d.held.Resource
		}
	}
	return secrets
}
