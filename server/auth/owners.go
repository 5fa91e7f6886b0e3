package auth

// EditsAllGroups reports whether the caller is an editor or admin of all groups, who may name every owner.
func (id Identity) EditsAllGroups() bool { return id.Role.includes(RoleEditor) }
