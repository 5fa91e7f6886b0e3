package auth

import (
	"fmt"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// EditsAllGroups reports whether the caller is an editor or admin of all groups, who may name every owner.
func (id Identity) EditsAllGroups() bool { return id.Role.includes(RoleEditor) }

// ForOwner returns the caller with only the grants that apply to the objects of an owner. An empty name stands for
// objects without an owner, to which all grants apply.
func (id Identity) ForOwner(name string) Identity {
	if name == "" || id.EditsAllGroups() {
		return id
	}
	unlisted := func(g *musterv1.Grant) bool { return !slices.Contains(g.GetOwners(), name) }
	return Person(id.Name, slices.DeleteFunc(slices.Clone(id.Grants()), unlisted)...)
}

// namedOwner returns the owner in whose name a request, which may be nil, changes objects.
func namedOwner(request any) string {
	switch r := request.(type) {
	case *musterv1.ListResourcesRequest, *musterv1.CanIRequest: // every viewer may ask about owned objects
		return ""
	case *musterv1.CommitInPartsRequest:
		return r.GetPart().GetOwner()
	case interface{ GetOwner() string }:
		return r.GetOwner()
	}
	return ""
}

// checkOwner refuses a request whose owner no grant for the group lists. Only such grants then count for the call.
func (c *call) checkOwner(n need, req any) error {
	name, caller := c.record.Owner, c.record.Caller
	if name == "" || caller.EditsAllGroups() {
		return nil
	}
	if c.group == nil {
		if c.group = c.find(c.record.Group); c.group == nil {
			setGroup(req, noGroup)
			return nil
		}
		setGroup(req, c.group.GetId())
	}
	if c.held = caller.ForOwner(name).in(c.group); c.held == nil {
		return denied(n.Action, fmt.Sprintf("%s may not use owner %q in group %q; that requires a grant that lists the owner, or role editor for all groups",
			caller.Name, name, c.group.GetId()))
	}
	return c.check(n, req)
}
