package dataplane

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/wire"
)

// The head and the parts of the catch-all change together or not at all. With parts of two revisions, a guarded route could be missing while a wider one is there.

// withHeldParts returns the refusals of an update. If one is of the catch-all, it adds the update's other changes of that.
func (u *Update) withHeldParts(refused *Refused) []Refusal {
	all, named := refused.Resources, map[string]bool{}
	for _, r := range all {
		if wire.InCatchAll(r.TypeURL, r.Name) {
			named[r.Name] = true
		}
	}
	if len(named) == 0 {
		return all
	}
	all, t := slices.Clone(all), u.Types[VirtualHostType]
	for _, name := range slices.Concat(slices.Collect(maps.Keys(t.Upsert)), t.Remove) {
		if wire.InCatchAll(VirtualHostType, name) && !named[name] {
			all = append(all, Refusal{TypeURL: VirtualHostType, Name: name, Reason: "it waits for another part of the catch-all"})
		}
	}
	return all
}

// touchRefusedParts offers all that is refused of the catch-all again if anything of it has been received. It returns the names
// that it has added.
func (s *session) touchRefusedParts() (again map[string]bool) {
	touched, received := s.touched[VirtualHostType], false
	for name := range touched {
		received = received || wire.InCatchAll(VirtualHostType, name)
	}
	if !received {
		return nil
	}
	again = map[string]bool{}
	for name := range s.refused[VirtualHostType] {
		if _, resent := touched[name]; !resent && wire.InCatchAll(VirtualHostType, name) {
			touched[name], again[name] = struct{}{}, true
		}
	}
	return again
}

// reportable returns the refusals as the upstream is told of them. One that only the client has offered again counts against the head,
// which comes with each change: the upstream may not have learnt of it before, and must not take the change for served.
func (u *Update) reportable(refused *Refused) *Refused {
	told := &Refused{}
	for _, r := range refused.Resources {
		switch {
		case r.TypeURL != VirtualHostType || !u.again[r.Name]:
			told.Resources = append(told.Resources, r)
		case !u.again[wire.CatchAll]: // else the upstream has only retried another part
			told.Add(r.TypeURL, wire.CatchAll, r.Name+": "+r.Reason)
		}
	}
	return told
}

// undivided returns a data plane's state with the catch-all as one resource.
func (s *State) undivided(types []string) *State {
	head, found := s.Get(VirtualHostType, wire.CatchAll)
	if !found {
		return s
	}
	body, _, sealed := wire.CutSeal(head.Body.GetValue())
	if !sealed {
		return s
	}
	var parts []string
	for r := range s.All(VirtualHostType) {
		if wire.IsCatchAllPart(r.Name) {
			body, parts = append(body, r.Body.GetValue()...), append(parts, r.Name)
		}
	}
	whole := &Resource{Name: head.Name, Version: head.Version, Body: &anypb.Any{TypeUrl: VirtualHostType, Value: body}}
	return s.with(VirtualHostType, []*Resource{whole}, parts).withOwnManifest(s.Manifest(), types, s.Candidate())
}

// format returns that of the state's files. A reader of the oldest format cannot join parts.
func (s *State) format() int {
	relayed := func(prefix string) bool { return s.hasPrefix(RelayType, prefix) }
	if s.hasPrefix(VirtualHostType, wire.CatchAllPartPrefix) || slices.ContainsFunc(wire.RelayedPartPrefixes(), relayed) {
		return cacheFormat
	}
	return oldestFormat
}

// hasPrefix reports whether the name of a resource of a type has a prefix.
func (s *State) hasPrefix(typeURL, prefix string) (found bool) {
	if t, ok := s.types[typeURL]; ok {
		t.tree.Root().WalkPrefix([]byte(prefix), func([]byte, *Resource) bool { found = true; return true })
	}
	return found
}
