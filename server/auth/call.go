package auth

import (
	"cmp"
	"context"

	"google.golang.org/grpc/codes"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Call is a call as authorisation and audit see it. It holds no content of the request, so
// no secret can reach a log through it.
type Call struct {
	Caller Identity // zero without a valid API key
	Method string   // full gRPC method name
	// Group is the id or name of the group that the request names; empty when it names none.
	Group string
	// Owner is the owner in whose name the request changes objects; empty when it names none.
	Owner string
}

// Record is a finished call, for an audit log.
type Record struct {
	Call
	// Reveals says that the request asked for secrets in clear.
	Reveals bool
	// Refusal says why the caller may not do this; empty when it was allowed.
	Refusal string
	// Code is the outcome.
	Code codes.Code
	// Notes are the keys and values that the handler added with [Note].
	Notes []any
	// Change is what the call changed in a group, or tried to; nil when it was not about that.
	Change *Change
}

// Change is a change of a group.
type Change struct {
	// Group is the group's id.
	Group string
	// Revision is the one that the change made; 0 if it made none. A deleted group has its last one.
	Revision uint64
	// Objects are the keys of created, updated and deleted objects, in words.
	Objects string
	// NamedObjects is Objects with display names in place of derived ids. It may be empty.
	NamedObjects string
	// Routine marks a controller's change of endpoints, which the audit log summarizes.
	Routine bool
}

type recordKey struct{}

// Note adds keys and values, as for slog, to the audit record of the call that ctx belongs
// to. Handlers call it for what the method and the group do not say. Never pass a secret.
func Note(ctx context.Context, args ...any) {
	if r, ok := ctx.Value(recordKey{}).(*Record); ok {
		r.Notes = append(r.Notes, args...)
	}
}

// NoteChange puts a change of a group into the audit record of the call that ctx belongs to.
func NoteChange(ctx context.Context, c Change) {
	if r, ok := ctx.Value(recordKey{}).(*Record); ok {
		r.Change = &c
	}
}

// groupOf returns the id or name of the group that a request names.
func groupOf(request any) string {
	switch r := request.(type) {
	case interface{ GetGroup() string }:
		return r.GetGroup()
	case *musterv1.UpdateGroupRequest:
		return r.GetGroup().GetId()
	case interface{ GetGroup() *musterv1.Group }:
		return cmp.Or(r.GetGroup().GetId(), r.GetGroup().GetName())
	case *musterv1.CommitInPartsRequest:
		return r.GetPart().GetGroup()
	}
	return ""
}
