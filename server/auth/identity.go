package auth

import (
	"context"
	"fmt"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Role is a set of permissions. Its values are those of musterv1.Role.
type Role int

const (
	// RoleNone may do nothing. It is the zero value, so that a missing role is refused.
	RoleNone Role = iota
	// RoleViewer reads everything but secrets.
	RoleViewer
	// RoleEditor also commits transactions, changes groups and reads secrets.
	RoleEditor
	// RoleAdmin also operates the cluster: membership, backup, restore and API keys.
	RoleAdmin
	// RoleSecretsReader reads everything, secrets included.
	RoleSecretsReader
)

var roleNames = [...]string{"none", "viewer", "editor", "admin", "secrets-reader"}

// roleRanks order the roles: each has the permissions of those below it.
var roleRanks = [...]int{RoleNone: 0, RoleViewer: 1, RoleSecretsReader: 2, RoleEditor: 3, RoleAdmin: 4}

// includes reports whether the role has all permissions of another.
func (r Role) includes(other Role) bool { return r.rank() >= other.rank() && r.rank() > 0 }

// rank is 0 for a role that this version does not know.
func (r Role) rank() int {
	if r < 0 || int(r) >= len(roleRanks) {
		return 0
	}
	return roleRanks[r]
}

// RoleNames lists the roles, the weakest first.
func RoleNames() []string { return []string{"viewer", "secrets-reader", "editor", "admin"} }

// String returns the role's name as in key files.
func (r Role) String() string {
	if r < 0 || int(r) >= len(roleNames) {
		return fmt.Sprintf("Role(%d)", int(r))
	}
	return roleNames[r]
}

// ParseRole is the inverse of [Role.String].
func ParseRole(name string) (Role, error) {
	for i, n := range roleNames {
		if n == name && Role(i) != RoleNone {
			return Role(i), nil
		}
	}
	return RoleNone, fmt.Errorf("unknown role %q: one of %s", name, strings.Join(RoleNames(), ", "))
}

// Identity is an authenticated caller.
type Identity struct {
	// Name is recorded as the author of the caller's commits.
	Name string
	// Role holds for all groups and the cluster itself. It is RoleNone for a caller who has
	// a role for some groups only.
	Role Role
	// Grant is what the caller may do; nil for what Role says. It is shared; do not modify it.
	// A person can have several, and this one allows nothing: ask [Identity.May].
	Grant *musterv1.Grant

	several *[]*musterv1.Grant // of a person; a pointer keeps identities comparable
	whyNone string             // see WithoutRole
}

// WithoutRole returns the identity of a person who may do nothing. The person's refusals end with why.
func WithoutRole(name, why string) Identity {
	id := Person(name)
	id.whyNone = why
	return id
}

// Person returns the identity of somebody who may do what any of the grants allows.
func Person(name string, grants ...*musterv1.Grant) Identity {
	id := Identity{Name: name, Grant: &musterv1.Grant{}, several: &grants}
	id.Role = Role(id.in(nil).GetRole())
	return id
}

// Grants returns all that the caller may do. They are shared; do not modify them.
func (id Identity) Grants() []*musterv1.Grant {
	if id.several != nil {
		return *id.several
	}
	return []*musterv1.Grant{id.grant()}
}

// in returns the caller's role and rules in a group, or with nil in all groups; nil if there are none.
func (id Identity) in(group *musterv1.Group) *musterv1.Grant {
	return id.sum(func(g *musterv1.Grant) bool { return sees(g, group) })
}

// anywhere returns the strongest role and all rules that the caller has in any group.
func (id Identity) anywhere() *musterv1.Grant {
	return id.sum(func(*musterv1.Grant) bool { return true })
}

// sum returns the strongest role and all rules of the chosen grants. Its groups have no meaning.
func (id Identity) sum(chosen func(*musterv1.Grant) bool) (sum *musterv1.Grant) {
	for _, g := range id.Grants() {
		switch {
		case !chosen(g):
		case sum == nil:
			sum = g
		default:
			sum = &musterv1.Grant{Role: sum.GetRole(), Rules: slices.Concat(sum.GetRules(), g.GetRules())}
			if Role(g.GetRole()).includes(Role(sum.GetRole())) {
				sum.Role = g.GetRole()
			}
		}
	}
	return sum
}

// grant returns what the holder of a key may do.
func (id Identity) grant() *musterv1.Grant {
	if id.Grant != nil {
		return id.Grant
	}
	return &musterv1.Grant{Role: musterv1.Role(id.Role), AllGroups: true}
}

// identityOf returns the identity of a key with a grant.
func identityOf(name string, g *musterv1.Grant) Identity {
	id := Identity{Name: KeyAuthor(name), Grant: g}
	if g.GetAllGroups() {
		id.Role = Role(g.GetRole())
	}
	return id
}

type identityKey struct{}

// WithIdentity returns a context that carries the caller.
func WithIdentity(ctx context.Context, id Identity) context.Context {
	return context.WithValue(ctx, identityKey{}, id)
}

// FromContext returns the caller that an interceptor authenticated.
func FromContext(ctx context.Context) (Identity, bool) {
	id, ok := ctx.Value(identityKey{}).(Identity)
	return id, ok
}
