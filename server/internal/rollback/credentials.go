package rollback

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/certificate"
	"github.com/musterhq/muster/internal/owner"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// Kept is what a rollback leaves as it is today.
type Kept struct {
	// Keys are the objects that do not change at all.
	Keys []resource.Key
	// Objects replace the earlier ones. They are those with today's secrets.
	Objects []*musterv1.Resource
	// Warnings has one for each of both, in the order of the changes.
	Warnings resource.Problems
}

// inPlaceOf returns the object to write for a change back whose key does not stay; nil for a deletion.
func (k Kept) inPlaceOf(c state.Change) *musterv1.Resource {
	if i := slices.IndexFunc(k.Objects, func(r *musterv1.Resource) bool { return resource.KeyOf(r) == c.Key }); i >= 0 {
		return k.Objects[i]
	}
	return resourceOf(c.After)
}

// KeepCredentials returns what a rollback must leave so that no revoked credential comes back and no current one is lost: consumers, their
// groups and credentials, the passwords in guards, private keys and client CAs. changes lead from today's objects to the earlier ones.
func KeepCredentials(changes []state.Change) (kept Kept) {
	whole := wholeSsls(changes)
	for _, c := range changes {
		warn := func(message string) {
			kept.Warnings = append(kept.Warnings, resource.Problem{Object: c.Key, Warning: true, Message: message})
		}
		switch {
		case state.NeverStaged(c.Key.Kind) || c.Key.Kind == musterv1.Kind_KIND_CONSUMER_GROUP || whole[c.Key]:
			kept.Keys = append(kept.Keys, c.Key)
			if c.Before == nil {
				warn("stays deleted")
			} else {
				warn("stays as it is today")
			}
		case c.Before != nil && c.After != nil:
			today, earlier := c.Before.Resource, proto.CloneOf(c.After.Resource)
			if paths := slices.Concat(keepKeys(today, earlier, whole), keepPasswords(today, earlier)); len(paths) > 0 {
				if name := c.Before.Owner(); name != "" { // or others could read the secrets
					owner.SetLabel(earlier, owner.Label, name)
				}
				kept.Objects = append(kept.Objects, earlier)
				warn("keeps today's " + strings.Join(paths, ", "))
			}
		}
	}
	return kept
}

// Remedy tells whoever finds that the kept credentials are the fault how to get those of a revision back.
func Remedy(revision uint64) string {
	return fmt.Sprintf("if they are the fault, apply the earlier ones, or run muster rollback --to r%d --with-credentials", revision)
}

// wholeSsls returns the changed ssls that cannot go back in part. Those that share a name with one are among them, because two ssls
// cannot have the same name.
func wholeSsls(changes []state.Change) map[resource.Key]bool {
	whole, byName := map[resource.Key]bool{}, map[string][]state.Change{}
	var pending []state.Change
	for _, c := range changes {
		if c.Key.Kind != musterv1.Kind_KIND_SSL {
			continue
		}
		for _, name := range serverNames(c) {
			byName[name] = append(byName[name], c)
		}
		if staysWhole(c) {
			pending = append(pending, c)
		}
	}
	for ; len(pending) > 0; pending = pending[1:] {
		whole[pending[0].Key] = true
		for _, name := range serverNames(pending[0]) {
			pending = append(pending, byName[name]...)
			delete(byName, name)
		}
	}
	return whole
}

// staysWhole reports whether a change of an ssl adds, removes or enables a key or client CA, or needs other keys for other names.
func staysWhole(c state.Change) bool {
	today, earlier := resourceOf(c.Before).GetSsl(), resourceOf(c.After).GetSsl()
	if today == nil || earlier == nil {
		return today.GetKey()+earlier.GetKey()+today.GetClient().GetCa()+earlier.GetClient().GetCa() != ""
	}
	sameUse := slices.Equal(today.GetSnis(), earlier.GetSnis()) && today.GetType() == earlier.GetType()
	return (disabled(c.Before) && !disabled(c.After)) || (!sameUse && !sameKeys(certificate.Of(today), certificate.Of(earlier)))
}

func serverNames(c state.Change) (names []string) {
	for _, name := range slices.Concat(resourceOf(c.Before).GetSsl().GetSnis(), resourceOf(c.After).GetSsl().GetSnis()) {
		names = append(names, strings.ToLower(name))
	}
	return names
}

func sameKeys(a, b certificate.Slot) bool { return slices.Equal(a.Keys(), b.Keys()) }

// keepKeys gives an earlier object today's private keys and client CA, and returns the paths that it has changed. whole has the
// ssls that stay as they are.
func keepKeys(today, earlier *musterv1.Resource, whole map[resource.Key]bool) (paths []string) {
	replaced := func(id string) bool { return whole[resource.Key{Kind: musterv1.Kind_KIND_SSL, ID: id}] }
	for _, slot := range certificate.Slots(earlier) {
		current := slot.In(today)
		switch {
		case len(current.Keys()) > 0 && !sameKeys(current, slot), current.Issuer() != "" && len(slot.Keys()) > 0:
			slot.Set(current)
		case current.SslID() != "" && current.SslID() != slot.SslID() && (len(slot.Keys()) > 0 || replaced(slot.SslID())):
			slot.Refer(current.SslID())
		default:
			continue
		}
		paths = append(paths, slot.Path+" and key")
	}
	if client, ssl := today.GetSsl().GetClient(), earlier.GetSsl(); client.GetCa() != "" && client.GetCa() != ssl.GetClient().GetCa() {
		if ssl.GetClient() == nil {
			ssl.Client = proto.CloneOf(client)
		}
		ssl.Client.Ca, paths = client.GetCa(), append(paths, clientCAPath)
	}
	ids := today.GetListener().GetSslIds()
	if l := earlier.GetListener(); len(ids) > 0 && !slices.Equal(ids, l.GetSslIds()) && slices.ContainsFunc(l.GetSslIds(), replaced) {
		l.SslIds, paths = ids, append(paths, "ssl_ids")
	}
	return paths
}

// keepPasswords gives the guards of an earlier object today's secrets, and returns the paths that it has changed.
func keepPasswords(today, earlier *musterv1.Resource) (paths []string) {
	current, restored := guardsIn(today), guardsIn(earlier)
	for _, name := range slices.Sorted(maps.Keys(restored)) {
		if current[name] != nil {
			paths = append(paths, keepSecretFields(name, current[name], restored[name])...)
		}
	}
	env := earlier.GetCustomPlugin().GetEnv()
	for _, name := range slices.Sorted(maps.Keys(env)) {
		if value, has := today.GetCustomPlugin().GetEnv()[name]; has && value != env[name] {
			env[name], paths = value, append(paths, "env."+name)
		}
	}
	// A condition such as `["http_x_token", "==", SECRET]` guards its route.
	if route, vars := earlier.GetRoute(), today.GetRoute().GetVars(); !proto.Equal(vars, route.GetVars()) &&
		proto.Equal(resource.Redact(today).GetRoute().GetVars(), resource.Redact(earlier).GetRoute().GetVars()) {
		route.Vars, paths = vars, append(paths, "vars")
	}
	return paths
}

func resourceOf(e *state.Entry) *musterv1.Resource {
	if e == nil {
		return nil
	}
	return e.Resource
}
