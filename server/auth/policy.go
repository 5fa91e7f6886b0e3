package auth

// Permission is what an HTTP handler requires of its caller, for all groups.
type Permission int

const (
	// PermissionDenied is held by no role. It is the zero value, so that a missing permission
	// is refused.
	PermissionDenied Permission = iota
	// PermissionPublic needs no identity.
	PermissionPublic
	PermissionRead
	PermissionWrite
	PermissionOperate
)

// Allows reports whether the role has a permission.
func (r Role) Allows(p Permission) bool {
	switch p {
	case PermissionPublic:
		return true
	case PermissionRead:
		return r.includes(RoleViewer)
	case PermissionWrite:
		return r.includes(RoleEditor)
	case PermissionOperate:
		return r.includes(RoleAdmin)
	default:
		return false
	}
}
