package rollback

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// KeepReplacements is [KeepCredentials] for undoing one revision or rollout, which may be what broke traffic. So it keeps only what the change
// replaced or removed, and the ssls and references that have taken the place of that. Consumer groups have no credentials, and go back.
func KeepReplacements(changes []state.Change) Kept {
	reviving, ssls := map[resource.Key]bool{}, map[resource.Key]bool{}
	names, deletesSsl := map[string]bool{}, false
	for _, c := range changes {
		if c.Key.Kind == musterv1.Kind_KIND_CONSUMER_GROUP || !revives(c) {
			continue
		}
		reviving[c.Key] = true
		if c.Key.Kind == musterv1.Kind_KIND_SSL {
			ssls[c.Key], deletesSsl = true, deletesSsl || c.Before == nil
			for _, name := range serverNames(c) {
				names[name] = true
			}
		}
	}
	if len(reviving) == 0 {
		return Kept{}
	}
	return KeepCredentials(slices.DeleteFunc(slices.Clone(changes), func(c state.Change) bool {
		switch {
		case reviving[c.Key], state.NeverStaged(c.Key.Kind):
			return false
		case c.Key.Kind == musterv1.Kind_KIND_SSL: // a client certificate has no name by which to find its successor
			own := serverNames(c)
			return !slices.ContainsFunc(own, func(name string) bool { return names[name] }) && (!deletesSsl || len(own) > 0)
		}
		return !slices.ContainsFunc(resource.References(resourceOf(c.After)), func(ref resource.Reference) bool { return ssls[ref.To] })
	}))
}

// revives reports whether an earlier object has a secret or a client CA in use that today's has replaced or removed.
func revives(c state.Change) bool {
	if c.Before == nil || c.After == nil {
		return c.After != nil && c.Key.Kind == musterv1.Kind_KIND_SSL && staysWhole(c)
	}
	today, earlier := withoutAddedItems(c.Before.Resource, c.After.Resource), c.After.Resource
	if c.Key.Kind == musterv1.Kind_KIND_CUSTOM_PLUGIN {
		return replacesSecretVariable(today.GetCustomPlugin().GetEnv(), earlier.GetCustomPlugin().GetEnv())
	}
	ca := earlier.GetSsl().GetClient().GetCa()
	replaced := !hasSecretsOf(today, earlier) && !movesElsewhere(today, earlier)
	return replaced || (ca != "" && ca != today.GetSsl().GetClient().GetCa()) || (disabled(c.Before) && !disabled(c.After))
}

// replacesSecretVariable looks at the names, because all of a plugin's env is stored as a secret, also its settings.
func replacesSecretVariable(today, earlier map[string]string) bool {
	for name, value := range earlier {
		if value != today[name] && (resource.IsSecretName(name) || resource.IsSecretRef(value)) {
			return true
		}
	}
	return false
}

// movesElsewhere reports whether an object's new secrets are for another service or other nodes. They replace nothing, and do not work with the earlier ones.
func movesElsewhere(today, earlier *musterv1.Resource) bool {
	passwords := keepPasswords(today, proto.CloneOf(earlier))
	if len(passwords) == 0 {
		return !slices.EqualFunc(nodesOf(today), nodesOf(earlier), func(a, b *musterv1.Node) bool { return a.GetHost() == b.GetHost() })
	}
	// keepSecretFields names a whole guard if its service differs.
	guards := guardsIn(earlier)
	return !slices.ContainsFunc(passwords, func(path string) bool { return guards[strings.TrimPrefix(path, "plugins.")] == nil })
}

func nodesOf(r *musterv1.Resource) []*musterv1.Node {
	return cmp.Or(r.GetUpstream(), r.GetService().GetUpstream(), r.GetRoute().GetUpstream(), r.GetStreamRoute().GetUpstream()).GetNodes()
}
