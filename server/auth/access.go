package auth

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/owner"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Action is a verb on a kind of object.
type Action struct{ Verb, Kind string }

// The verbs.
const (
	Read   = "read"
	Write  = "write" // create or change
	Delete = "delete"
	Reveal = "reveal" // read secrets in clear
)

// The kinds beside those of a group's objects, which [resource.KindName] gives.
const (
	KindAny        = "*" // every kind of a group's objects
	KindGroup      = "group"
	KindDataPlane  = "data-plane"
	KindServer     = "server"
	KindSnapshot   = "snapshot"
	KindAPIKey     = "api-key"
	KindJoinToken  = "join-token"
	KindRevocation = "revocation" // of certificates
	KindConnection = "connection"
	KindQuota      = "quota"
	kindCA         = "ca"
	kindIssuer     = "issuer" // its ACME account and its private keys
)

var (
	verbs      = []string{Read, Write, Delete, Reveal}
	otherKinds = []string{KindGroup, KindDataPlane, KindServer, KindSnapshot, KindAPIKey, KindJoinToken, KindRevocation, KindConnection, KindQuota, kindCA, kindIssuer}
)

// WriteXDSResources is like shell access to the group's Envoy machines, so a rule for every kind does not include it.
var WriteXDSResources = Action{Write, resource.KindName(musterv1.Kind_KIND_XDS_RESOURCE)}

// ParseAction reads a verb and a kind, which may be in the plural.
func ParseAction(verb, kind string) (Action, error) {
	if !slices.Contains(verbs, verb) {
		return Action{}, fmt.Errorf("unknown verb %q: one of %s", verb, strings.Join(verbs, ", "))
	}
	if kind == KindAny || slices.Contains(otherKinds, strings.TrimSuffix(kind, "s")) {
		return Action{verb, strings.TrimSuffix(kind, "s")}, nil
	}
	object, err := resource.ParseKind(kind)
	if err != nil {
		var names []string
		for _, k := range resource.Kinds() {
			names = append(names, resource.KindName(k))
		}
		return Action{}, fmt.Errorf("unknown kind %q: one of %s, * or %s", kind, strings.Join(names, ", "), strings.Join(otherKinds, ", "))
	}
	return Action{verb, resource.KindName(object)}, nil
}

// ParseRule reads `write:route`, what a grant allows beyond its role.
func ParseRule(s string) (*musterv1.Rule, error) {
	verb, kind, ok := strings.Cut(s, ":")
	if !ok {
		return nil, fmt.Errorf("%q is not of the form VERB:KIND, such as write:route", s)
	}
	a, err := ParseAction(verb, kind)
	switch {
	case err != nil:
		return nil, err
	case verb == Read:
		return nil, errors.New("every role can read every kind: rules apply to write, delete and reveal")
	case !a.ofObjects():
		return nil, fmt.Errorf("rules apply to the objects of groups, not to %s: grant a role instead", a.Kind)
	}
	return &musterv1.Rule{Verb: a.Verb, Kind: a.Kind}, nil
}

// OfCluster reports whether the action is about the cluster, not about groups.
func (a Action) OfCluster() bool {
	return !a.ofObjects() && a.Kind != KindGroup && a.Kind != KindDataPlane && a.Kind != KindJoinToken && a.Kind != KindRevocation && a != Action{Read, KindQuota}
}

// CheckGrant returns an error for a grant that no key may have.
func CheckGrant(g *musterv1.Grant) error {
	if Role(g.GetRole()).rank() == 0 {
		return fmt.Errorf("has no known role: one of %s", strings.Join(RoleNames(), ", "))
	}
	chosen := 0
	for _, by := range []bool{len(g.GetGroups()) > 0, len(g.GetLabels()) > 0, g.GetAllGroups()} {
		if by {
			chosen++
		}
	}
	if chosen != 1 {
		return errors.New("needs exactly one of groups, labels and all_groups")
	}
	if len(g.GetGroups()) > maxGrantGroups || len(g.GetLabels()) > maxGrantGroups || len(g.GetRules()) > maxGrantGroups {
		return fmt.Errorf("has more than %d groups, labels or rules", maxGrantGroups)
	}
	if len(g.GetOwners()) > maxGrantGroups {
		return fmt.Errorf("has more than %d owners", maxGrantGroups)
	}
	for _, name := range g.GetOwners() {
		if err := owner.CheckName(name); err != nil {
			return fmt.Errorf("has the owner %q: %w", name, err)
		}
	}
	for _, r := range g.GetRules() {
		if parsed, err := ParseRule(r.GetVerb() + ":" + r.GetKind()); err != nil {
			return err
		} else if parsed.GetKind() != r.GetKind() {
			return fmt.Errorf("has a rule for %q: write %q", r.GetKind(), parsed.GetKind())
		}
	}
	return nil
}

// maxGrantGroups bounds the lists of a grant, which each call goes through.
const maxGrantGroups = 1000

// ofObjects reports whether the action is about objects of a group, for which there are rules.
func (a Action) ofObjects() bool { return !slices.Contains(otherKinds, a.Kind) }

// role returns the weakest role that may do it.
func (a Action) role() Role {
	switch {
	case a.Kind == KindSnapshot, a.Kind == kindCA, a.Kind == kindIssuer, a.Kind == KindAPIKey, a.Kind == KindJoinToken, a.Kind == KindRevocation, a.Kind == KindConnection, (a.Kind == KindServer || a.Kind == KindQuota) && a.Verb != Read:
		return RoleAdmin // a snapshot holds every secret of every group
	case a.Verb == Read:
		return RoleViewer
	case a.Verb == Reveal:
		return RoleSecretsReader
	}
	return RoleEditor
}

// String returns `write routes`.
func (a Action) String() string {
	kind := a.Kind
	if kind == KindAny {
		kind = "object"
	}
	if !strings.HasSuffix(kind, "s") && !strings.HasSuffix(kind, "metadata") {
		kind += "s"
	}
	if a.Verb == Reveal {
		return "read secrets of " + kind
	}
	return a.Verb + " " + kind
}

// sees reports whether a grant is for a group, and so lets its holder read it. Nil stands for
// all groups.
func sees(g *musterv1.Grant, group *musterv1.Group) bool {
	switch {
	case !Role(g.GetRole()).includes(RoleViewer):
		return false
	case g.GetAllGroups():
		return true
	case group == nil:
		return false
	case group.GetTemplate() != "" && !slices.Contains(g.GetOwners(), group.GetTemplate()): // it has the labels of the tenants' groups
		return false
	case slices.Contains(g.GetGroups(), group.GetId()):
		return true
	}
	for name, value := range g.GetLabels() {
		if has, found := group.GetLabels()[name]; !found || has != value {
			return false
		}
	}
	return len(g.GetLabels()) > 0
}

// permits reports whether a grant allows an action in the groups that it is for, by its role or the
// rule that it returns. This and [sees] decide about everything.
func permits(g *musterv1.Grant, a Action) (rule *musterv1.Rule, allowed bool) {
	role := Role(g.GetRole())
	if role.includes(a.role()) {
		return nil, true
	}
	for _, r := range g.GetRules() {
		hasKind := r.GetKind() == a.Kind || (r.GetKind() == KindAny && a != WriteXDSResources)
		if role.includes(RoleViewer) && a.ofObjects() && r.GetVerb() == a.Verb && hasKind {
			return r, true
		}
	}
	return nil, false
}

// May reports whether the caller may do something in a group, or with nil in all groups and the
// cluster itself. why names the role or rule that allows it, or the role that would.
func (id Identity) May(a Action, group *musterv1.Group) (allowed bool, why string) {
	held := id.in(group)
	if held == nil && a == (Action{Read, KindServer}) && id.anywhere() != nil {
		return true, "every role may read servers"
	}
	rule, allowed := permits(held, a)
	if !allowed {
		return false, id.refusal(held, a, group == nil)
	}
	by, where := "role "+Role(held.GetRole()).String(), "all groups"
	if rule != nil {
		by = fmt.Sprintf("rule %s:%s", rule.GetVerb(), rule.GetKind())
	}
	if group != nil {
		where = fmt.Sprintf("group %q", group.GetId())
	}
	return true, fmt.Sprintf("%s has %s for %s", id.Name, by, where)
}

// refusal says why the caller may not do something, and which role may. there is what the caller
// has where it was asked for.
func (id Identity) refusal(there *musterv1.Grant, a Action, everywhere bool) string {
	held, needed := "role "+Role(there.GetRole()).String(), "role "+a.role().String()
	if there == nil {
		held = "role " + Role(id.anywhere().GetRole()).String() + " for some groups only"
	}
	if everywhere {
		needed += " for all groups"
	}
	return fmt.Sprintf("%s has %s, which may not %s; that requires %s", id.Name, held, a, needed)
}

// Allows reports whether the caller may do something in a group.
func (id Identity) Allows(a Action, group *musterv1.Group) bool {
	_, allowed := permits(id.in(group), a)
	return allowed
}

// Sees reports whether the caller may know of a group.
func (id Identity) Sees(group *musterv1.Group) bool { return id.Grant == nil || id.in(group) != nil }

// Describe returns grants in words: `viewer of all groups; viewer+write:route of shop,pay`.
func Describe(grants ...*musterv1.Grant) string {
	var all []string
	for _, g := range grants {
		role, groups := Role(g.GetRole()).String(), slices.Clone(g.GetGroups())
		for _, r := range g.GetRules() {
			role += "+" + r.GetVerb() + ":" + r.GetKind()
		}
		for _, name := range slices.Sorted(maps.Keys(g.GetLabels())) {
			groups = append(groups, name+"="+g.GetLabels()[name])
		}
		if g.GetAllGroups() {
			groups = []string{"all groups"}
		}
		text := role + " of " + strings.Join(groups, ",")
		if len(g.GetOwners()) > 0 {
			text += " as owner " + strings.Join(g.GetOwners(), ",")
		}
		all = append(all, text)
	}
	return strings.Join(all, "; ")
}
