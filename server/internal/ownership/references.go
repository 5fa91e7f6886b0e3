package ownership

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

func referencesOf(e *state.Entry) []resource.Reference {
	if e == nil {
		return nil
	}
	return append(resource.References(e.Resource), resource.PluginReferences(e.Served())...)
}

// checkReferences keeps an owned object from depending on what others can change, whoever asks. It also keeps others from
// joining an owned object, or blocking its deletion. An object can keep a reference from before its target had an owner,
// but not change while it is a part of the target.
func (c *checker) checkReferences(change state.Change) {
	name, had := change.After.Owner(), map[resource.Key]bool{}
	for _, ref := range referencesOf(change.Before) {
		had[ref.To] = ref.To.Kind != musterv1.Kind_KIND_SERVICE && ref.To.Kind != musterv1.Kind_KIND_CONSUMER
	}
	for _, ref := range referencesOf(change.After) {
		switch target, found := c.After.Get(ref.To); {
		case !found || target.Owner() == name:
		case name != "":
			c.problems = append(c.problems, resource.Problem{
				Object: change.Key, Path: ref.Path, Code: resource.CodeReference,
				Message: fmt.Sprintf("%s does not belong to the owner %s, so others could change it", ref.To, name),
				Hint:    "an owned object refers only to objects of its owner: add one, or take that one over with --take-over",
			})
		case c.protects(target) && !had[ref.To]:
			c.problems = append(c.problems, resource.Problem{ // no other owner may refer to the target either
				Object: change.Key, Path: ref.Path, Code: resource.CodeConflict,
				Message: fmt.Sprintf("refers to %s of the owner %s", target.Key, target.Owner()), Hint: "refer to an object of your own",
			})
		}
	}
}

// checkReferrers is checkReferences for unchanged owned objects whose target loses its owner, or appears: the group's upstream
// takes precedence over a service's own with the same id.
func (c *checker) checkReferrers(change state.Change) {
	name := change.After.Owner()
	if change.Before != nil && change.Before.Owner() == name {
		return
	}
	for _, e := range referrersOf(c.After, change.Key) {
		before, _ := c.Before.Get(e.Key)
		other := e.Owner()
		unchanged := before == e
		foreignOwner := other != "" && other != name
		if unchanged && foreignOwner && (c.protects(e) || other == change.Before.Owner()) {
			c.problems = append(c.problems, resource.Problem{
				Object: change.Key, Code: resource.CodeReferenced, Message: fmt.Sprintf("%s of the owner %s refers to this id", e.Key, other),
				Hint: "an owned object refers only to objects of its owner: use another id, or change both objects together",
			})
			return
		}
	}
}

// referrersOf returns the objects that refer or belong to another.
func referrersOf(view state.View, key resource.Key) []*state.Entry {
	switch key.Kind {
	case musterv1.Kind_KIND_SERVICE:
		return slices.AppendSeq(slices.Collect(view.RoutesOf(key.ID)), view.StreamRoutesOf(key.ID))
	case musterv1.Kind_KIND_CONSUMER:
		return slices.Collect(view.Credentials(key.ID))
	case musterv1.Kind_KIND_ROUTE, musterv1.Kind_KIND_STREAM_ROUTE: // their index is that of the service with the same id
		return nil
	default:
		return slices.Collect(view.Referrers(key))
	}
}

// checkSecrets refuses a new use of a protected object's secret, which could send it anywhere.
func (c *checker) checkSecrets(change state.Change) {
	for _, ref := range newSecretRefs(change) {
		if user := c.secrets().of(ref); user != nil {
			c.refuse(change.Key, "", "uses a secret of %s", user, "refer to a secret of your own")
			return
		}
	}
}

func secretRefsOf(e *state.Entry) []string {
	if e == nil || e.Served() == e.Resource {
		return nil
	}
	return resource.SecretRefs(e.Resource)
}

func newSecretRefs(change state.Change) []string {
	had := secretRefsOf(change.Before)
	return slices.DeleteFunc(secretRefsOf(change.After), func(ref string) bool { return slices.Contains(had, ref) })
}

// secretUsers has objects by the secrets that they use. Some managers return a whole secret for a reference without its last segment.
type secretUsers struct{ exact, byParent map[string]*state.Entry }

func secretUsersOf(entries []*state.Entry) secretUsers {
	users := secretUsers{map[string]*state.Entry{}, map[string]*state.Entry{}}
	for _, e := range entries {
		for _, ref := range secretRefsOf(e) {
			users.exact[secretName(ref)], users.byParent[path.Dir(secretName(ref))] = e, e
		}
	}
	return users
}

// of returns an object that uses a secret, a part of it, or the whole of which it is a part; nil if there is none.
func (u secretUsers) of(ref string) *state.Entry {
	name := secretName(ref)
	return cmp.Or(u.exact[name], u.exact[path.Dir(name)], u.byParent[name])
}

// secretName is equal for the spellings that a manager may take for one secret.
func secretName(ref string) string { return path.Clean(strings.ToLower(ref)) }
