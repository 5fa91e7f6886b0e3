package client

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// The kinds of errors, for errors.Is. A call that runs out of time or is canceled matches
// context.DeadlineExceeded or context.Canceled.
var (
	// ErrInvalid means that the request is wrong. Error.Problems lists the fields.
	ErrInvalid = errors.New("invalid request")
	// ErrNotFound means that the group, object or revision does not exist, or no longer does.
	ErrNotFound = errors.New("not found")
	// ErrConflict means that the current state forbids the request: another change came first, the object
	// exists, a controller manages the group, a rollout stages the object, or a quota is used up.
	ErrConflict = errors.New("conflict")
	// ErrDenied means that the credentials are missing, wrong or insufficient.
	ErrDenied = errors.New("denied")
	// ErrUnsupported means that the server lacks the method, or is older than the release before this package's.
	ErrUnsupported = errors.New("not supported by the server")
	// ErrUnavailable means that no server could serve the call. A write may have been committed.
	ErrUnavailable = errors.New("unavailable")
	// ErrRefused ends a Wait when all data planes have responded and too many refuse the revision.
	ErrRefused = errors.New("data planes refuse the revision")
	// ErrReverted ends a WaitRollout when the rollout was reverted or aborted.
	ErrReverted = errors.New("the rollout was reverted or aborted")
)

// Error is a failed call. status.Code and status.FromError work on it.
type Error struct {
	// Reason is the server's constant for the cause, such as REVISION_CONFLICT or QUOTA_EXCEEDED. It is empty
	// if no server gave one.
	Reason string
	// Problems are the invalid fields. Those of a transaction have the key of their object.
	Problems resource.Problems

	kind, ended, cause error
}

// Error returns the message without gRPC's prefix. For invalid objects it describes the first problem.
func (e *Error) Error() string {
	if len(e.Problems) == 0 || e.Problems[0].Object == (resource.Key{}) || !errors.Is(e.kind, ErrInvalid) {
		return status.Convert(e.cause).Message()
	}
	p := e.Problems[0]
	msg := p.Object.String() + ": " + strings.TrimPrefix(p.Path+": ", ": ") + p.Message
	if lacksID(p) {
		msg += "; " + p.Hint
	}
	if n := len(e.Problems) - 1; n > 0 {
		msg += fmt.Sprintf(" (and %d more)", n)
	}
	return msg
}

// Unwrap returns the kind of the error and its cause.
func (e *Error) Unwrap() []error {
	if e.ended != nil {
		return []error{e.kind, e.ended, e.cause}
	}
	return []error{e.kind, e.cause}
}

// GRPCStatus returns the status of the call, with the server's details.
func (e *Error) GRPCStatus() *status.Status { return status.Convert(e.cause) }

// typed turns a gRPC status into an *Error. changes are those of the request, if it has any.
func typed(ctx context.Context, err error, changes []*musterv1.Change) error {
	st, ok := status.FromError(err)
	if err == nil || !ok {
		return err
	}
	e := &Error{Reason: failover.Info(err).GetReason(), kind: kindOf(err), cause: err}
	if errors.Is(e.kind, ErrUnavailable) {
		e.ended = ctx.Err() // the retries may have been cut short
	}
	for _, detail := range st.Details() {
		bad, _ := detail.(*errdetails.BadRequest)
		for _, v := range bad.GetFieldViolations() {
			key, path := plan.Locate(v.GetField(), changes)
			p := resource.Problem{Object: key, Path: path, Code: v.GetReason(), Message: v.GetDescription(), Hint: v.GetLocalizedMessage().GetMessage()}
			if lacksID(p) {
				p.Hint = idHint
			}
			e.Problems = append(e.Problems, p)
		}
	}
	return e
}

const idHint = "only files derive ids from names; set Id, for example to resource.GeneratedID(name)"

func lacksID(p resource.Problem) bool { return p.Path == "id" && p.Code == resource.CodeRequired }

func kindOf(err error) error {
	if f, ok := errors.AsType[*failover.Error](err); ok && f.Cause == failover.OldServer {
		return ErrUnsupported
	}
	switch status.Code(err) {
	case codes.InvalidArgument:
		return ErrInvalid
	case codes.NotFound, codes.OutOfRange:
		return ErrNotFound
	case codes.AlreadyExists, codes.Aborted, codes.FailedPrecondition:
		return ErrConflict
	case codes.ResourceExhausted:
		if failover.Info(err).GetReason() == "QUOTA_EXCEEDED" {
			return ErrConflict
		}
	case codes.Unauthenticated, codes.PermissionDenied:
		return ErrDenied
	case codes.Unimplemented:
		return ErrUnsupported
	case codes.DeadlineExceeded:
		return context.DeadlineExceeded
	case codes.Canceled:
		return context.Canceled
	}
	return ErrUnavailable
}
