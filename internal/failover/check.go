package failover

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// The limits of a transaction, as in package server/admin.
const (
	maxChanges     = 400_000
	maxTransaction = 60 << 20
	// MaxRequest is how many bytes of a transaction fit into one request.
	MaxRequest = 7 << 20
)

// CheckSize refuses a transaction that is too large for the servers.
func CheckSize(changes, bytes int) error {
	if changes <= maxChanges && bytes <= maxTransaction {
		return nil
	}
	noun := "changes"
	if changes == 1 {
		noun = "change"
	}
	msg := fmt.Sprintf("%d %s with %.1f MiB: one transaction can have at most %d changes and %d MiB; nothing was sent",
		changes, noun, float64(bytes)/(1<<20), maxChanges, maxTransaction>>20)
	return &Error{Cause: TooLarge, message: msg, status: status.Error(codes.InvalidArgument, msg)}
}

// release is what a server runs.
type release struct {
	id, version string
	level       level.Level
}

// serverOf asks the current server for its level. Callers do not go on without it: an older server
// ignores the fields that it does not know.
func serverOf(ctx context.Context, conn grpc.ClientConnInterface) (release, error) {
	info, err := musterv1.NewAdminServiceClient(conn).GetServerInfo(ctx, &musterv1.GetServerInfoRequest{})
	if status.Code(err) == codes.Unimplemented { // every release has the method, so this is a fake or another port
		return release{level: level.Newest}, nil
	}
	l := level.OrOldest(info.GetLevel())
	if info.GetLevel() == 0 && info.GetXds() == nil {
		l = level.First
	}
	return release{info.GetServerId(), info.GetVersion(), l}, err
}

func (o release) lacks(what string, cause Cause, st error) error {
	msg := fmt.Sprintf("server %s (version %s, level %s) is older than this command and does not support %s", o.id, o.version, o.level, what)
	return &Error{Cause: cause, message: msg, status: st}
}

// Require refuses a request that needs a feature which the server lacks.
func Require(ctx context.Context, conn grpc.ClientConnInterface, need level.Feature, what string) error {
	return RequireLevel(ctx, conn, need.Level(), what)
}

// RequireLevel is [Require] for a level that the user has named.
func RequireLevel(ctx context.Context, conn grpc.ClientConnInterface, need level.Level, what string) error {
	o, err := serverOf(ctx, conn)
	if err == nil && o.level < need {
		return o.lacks(what, MissingFeature, status.Error(codes.FailedPrecondition, what))
	}
	return err
}

// explainUnimplemented names the server's version when it lacks a method.
func explainUnimplemented(ctx context.Context, conn grpc.ClientConnInterface, method string, err error) error {
	if status.Code(err) == codes.Unimplemented && method != musterv1.AdminService_GetServerInfo_FullMethodName {
		if o, failed := serverOf(ctx, conn); failed == nil && o.level < level.Newest {
			return o.lacks(method[1:], MissingMethod, err)
		}
	}
	return err
}

// CheckLevel refuses a transaction of which the server would ignore a part: a rollout plan, pass_idle, preconditions,
// or at level 1 the fields of an object. Like a server's refusal, the status has a violation for each such object.
func CheckLevel(ctx context.Context, conn grpc.ClientConnInterface, req *musterv1.CommitRequest) error {
	var err error
	if plan := req.GetRollout(); req.GetPassIdle() && plan != "none" && !req.GetNow() {
		err = Require(ctx, conn, level.IdlePasses, "--pass-idle")
	} else if plan != "" && plan != "none" {
		err = Require(ctx, conn, level.Rollouts, "a rollout")
	} else if len(req.GetPreconditions()) > 0 {
		err = Require(ctx, conn, level.Preconditions, "preconditions")
	}
	if err != nil {
		return err
	}
	changes := req.GetChanges()
	const few = 100 // for more, asking the server costs less than looking at them
	if len(changes) <= few && !slices.ContainsFunc(changes, func(c *musterv1.Change) bool { return level.First.Lacks(c.GetPut()) != "" }) {
		return nil
	}
	o, err := recentServerOf(ctx, conn)
	if err != nil || o.level >= level.Newest {
		return err
	}
	first, bad := "", &errdetails.BadRequest{}
	for i, change := range changes {
		path := o.level.Lacks(change.GetPut())
		if path == "" {
			continue
		}
		if first == "" {
			first = fmt.Sprintf("%s in %s", path, resource.KeyOf(change.GetPut()))
		}
		bad.FieldViolations = append(bad.FieldViolations, &errdetails.BadRequest_FieldViolation{
			Field: fmt.Sprintf("changes[%d].put.%s", i, path), Reason: resource.CodeUnsupported,
			Description: fmt.Sprintf("is not supported by server %s, which has level %s", o.id, o.level),
		})
	}
	if first == "" {
		return nil
	}
	st, err := status.New(codes.FailedPrecondition, first).WithDetails(bad)
	if err != nil {
		return fmt.Errorf("describe the unsupported objects: %w", err)
	}
	return o.lacks(first, MissingFeature, st.Err())
}
