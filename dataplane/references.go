package dataplane

import (
	"bytes"
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/wire"
)

// A refused resource stays in service in its last good version, which may refer to resources that the
// upstream has removed since. These are *held*: in service, but not in received. They stay touched, so
// that each update decides about them again.

// referable are the types of the resources to which others refer by name.
var referable = []string{ClusterType, EndpointType, SecretType, ExtensionConfigType, RouteConfigurationType}

// resourceKey names a resource.
type resourceKey struct{ typeURL, name string }

// reference returns the string by which other resources refer to this one. Routes name the configuration
// of a plugin by its id.
func (k resourceKey) reference() string {
	if config, ok := strings.CutPrefix(k.name, wire.ExtensionSecrets); ok && k.typeURL == SecretType {
		_, id, _ := strings.Cut(config, "/")
		return id
	}
	return k.name
}

// referenced returns the candidates to which the users refer in a state, directly or through other
// candidates. As at the server, a resource refers to every name that its body contains: names may be in
// extensions and scripts that the client cannot decode, and keeping too much is harmless.
func referenced(state *State, users, candidates []resourceKey) map[resourceKey]bool {
	found := map[resourceKey]bool{}
	users, candidates = slices.Clone(users), slices.Clone(candidates)
	for i := 0; i < len(users) && len(candidates) > 0; i++ {
		user, ok := state.Get(users[i].typeURL, users[i].name)
		if !ok {
			continue
		}
		candidates = slices.DeleteFunc(candidates, func(k resourceKey) bool {
			if !bytes.Contains(user.Body.GetValue(), []byte(k.reference())) {
				return false
			}
			found[k], users = true, append(users, k)
			return true
		})
	}
	return found
}

// Removals returns the removals of a type, without those of resources to which the last good versions of
// the refused ones refer. A handler that applies removals last, and only these, never lacks such a
// resource. Other handlers get it back in the next call.
func (u *Update) Removals(typeURL string, refused *Refused) []string {
	remove := u.Types[typeURL].Remove
	if refused.Err() == nil || len(remove) == 0 || u.Previous == nil {
		return remove
	}
	keep := referenced(u.Previous, keysOf(u.withHeldParts(refused)), u.removedReferable())
	return slices.DeleteFunc(slices.Clone(remove), func(name string) bool { return keep[resourceKey{typeURL, name}] })
}

func keysOf(refusals []Refusal) (keys []resourceKey) {
	for _, r := range refusals {
		keys = append(keys, resourceKey{r.TypeURL, r.Name})
	}
	return keys
}

func (u *Update) removedReferable() (keys []resourceKey) {
	for _, typeURL := range referable {
		for _, name := range u.Types[typeURL].Remove {
			keys = append(keys, resourceKey{typeURL, name})
		}
	}
	return keys
}

// hold takes the removals out of an update that a refused resource still needs, or is likely to: one that
// is offered again is usually refused again.
func (s *session) hold(u *Update) {
	u.removable = u.removedReferable()
	if len(u.removable) == 0 {
		return
	}
	users := keysOf(s.refusals())
	if s.applied.Manifest() != nil && !s.applied.whole(s.cfg.TypeURLs) {
		// A new session does not know which resources were refused before.
		for typeURL, t := range u.Types {
			for name := range t.Upsert {
				users = append(users, resourceKey{typeURL, name})
			}
		}
	}
	keep := referenced(s.applied, users, u.removable)
	for k := range keep {
		u.State = u.State.asIn(s.applied, k.typeURL, k.name)
	}
	for typeURL, t := range u.Types {
		t.Remove = slices.DeleteFunc(t.Remove, func(name string) bool { return keep[resourceKey{typeURL, name}] })
		u.Types[typeURL] = t
		if len(t.Upsert)+len(t.Remove) == 0 {
			delete(u.Types, typeURL)
		}
	}
}

// followUpUpdate returns the update after which exactly those removed resources are in service that the
// refused ones need, and refused virtual hosts are closed; nil if that is so already. u is the update that
// was just applied.
func (s *session) followUpUpdate(u *Update) *Update {
	if len(u.removable)+len(s.refused[VirtualHostType]) == 0 {
		return nil
	}
	keep := referenced(u.Previous, keysOf(s.refusals()), u.removable)
	next := &Update{
		Group: u.Group, Epoch: u.Epoch, Revision: u.Revision, Whole: u.Whole, Cached: u.Cached,
		Types: map[string]TypeUpdate{}, Previous: s.applied, State: s.applied,
	}
	for _, k := range u.removable {
		_, serves := s.applied.Get(k.typeURL, k.name)
		if _, refused := s.refused[k.typeURL][k.name]; refused || serves == keep[k] {
			continue
		}
		t, ok := next.Types[k.typeURL]
		if !ok {
			t = TypeUpdate{Upsert: map[string]*anypb.Any{}, Versions: map[string]string{}}
		}
		if serves {
			t.Remove = append(t.Remove, k.name)
			next.State = next.State.with(k.typeURL, nil, []string{k.name})
		} else {
			r, _ := u.Previous.Get(k.typeURL, k.name)
			t.Upsert[k.name], t.Versions[k.name] = r.Body, r.Version
			next.State = next.State.asIn(u.Previous, k.typeURL, k.name)
		}
		next.Types[k.typeURL] = t
	}
	s.closeRefusedHosts(u, next)
	if next.Empty() {
		return nil
	}
	return next
}

// touchHeld marks the resources that an update left in service, though the upstream has removed them.
func (s *session) touchHeld(u *Update) {
	for _, k := range u.removable {
		_, serves := s.applied.Get(k.typeURL, k.name)
		if _, refused := s.refused[k.typeURL][k.name]; !serves || refused {
			continue
		}
		if s.touched[k.typeURL] == nil {
			s.touched[k.typeURL] = map[string]struct{}{}
		}
		s.touched[k.typeURL][k.name] = struct{}{}
	}
}

// keepReferenced follows an update that was applied, whole or in part, with its followUpUpdate.
func (c *Client) keepReferenced(ctx context.Context, s *session, u *Update) {
	defer s.touchHeld(u)
	next := s.followUpUpdate(u)
	if next == nil {
		return
	}
	err := c.callHandler(ctx, next)
	if err != nil {
		c.log.Error("the handler refuses to keep or release what refused resources refer to", "error", err)
	}
	refused, partly := refusedOf(err)
	if err == nil || partly {
		s.applied = next.State
	}
	if partly {
		for _, r := range refused.Resources {
			s.applied = s.applied.asIn(next.Previous, r.TypeURL, r.Name)
		}
	}
}
