package auth

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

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

// Policy holds the permission that each method requires, by full gRPC method name.
//
// Deprecated: without [Config].Authorize, callers' roles decide.
type Policy map[string]Permission

// Authorize decides by the caller's role for all groups and the method. It is for
// [Config].Authorize.
func (p Policy) Authorize(_ context.Context, c Call) error {
	if c.Caller.Role.Allows(p[c.Method]) {
		return nil
	}
	return status.Errorf(codes.PermissionDenied, "%s has role %s, which may not call %s", c.Caller.Name, c.Caller.Role, c.Method)
}

// DefaultPolicy covers every service of the admin port.
//
// Deprecated: without [Config].Authorize, callers' roles decide.
func DefaultPolicy() Policy {
	p := Policy{}
	for method, n := range needs {
		switch {
		case n.scope == public:
			p[method] = PermissionPublic
		case n.role() == RoleViewer && method != musterv1.InspectService_TraceRequest_FullMethodName: // it may carry a dry run
			p[method] = PermissionRead
		case n.role() == RoleEditor, n.role() == RoleViewer:
			p[method] = PermissionWrite
		default:
			p[method] = PermissionOperate
		}
	}
	return p
}
