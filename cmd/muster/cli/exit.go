package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/apply"
	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/internal/profile"
	"github.com/musterhq/muster/server/admin"
)

// The exit codes. They are stable, and docs/cli.md lists them.
const (
	exitOK          = 0
	exitDifferent   = 1
	exitInvalid     = 2
	exitNotFound    = 3
	exitConflict    = 4
	exitDenied      = 5
	exitUnavailable = 6
	exitTimeout     = 7
	exitReverted    = 8
	exitInterrupted = 130
)

// failure is an error with its exit code and a suggestion.
type failure struct {
	err  error
	code int
	try  string
}

func (f *failure) Error() string { return message(f.err) }
func (f *failure) Unwrap() error { return f.err }

// report prints err on stderr and returns the exit code.
func (a *app) report(ctx context.Context, err error) int {
	if errors.Is(err, errDifferent) {
		return exitDifferent
	}
	code, try := classify(err)
	if ctx.Err() != nil && (errors.Is(err, context.Canceled) || status.Code(err) == codes.Canceled) {
		a.say("Interrupted.")
		return exitInterrupted
	}
	if a.jsonLog != nil {
		a.jsonLog.Error(message(err), "try", try)
		return code
	}
	var inv *apply.InvalidError
	if errors.As(err, &inv) {
		printProblems(a.env.Stderr, inv.Problems)
		fmt.Fprintf(a.env.Stderr, "Error: %s\n", inv.Error())
	} else {
		fmt.Fprintf(a.env.Stderr, "Error: %s\n", shown(message(err)))
	}
	if try != "" {
		fmt.Fprintf(a.env.Stderr, "Try: %s\n", try)
	}
	return code
}

// classify returns the exit code of an error, and a suggestion that may help.
func classify(err error) (code int, try string) {
	var f *failure
	if errors.As(err, &f) {
		return f.code, f.try
	}
	if e, ok := errors.AsType[*failover.Error](err); ok {
		return classifyCall(e)
	}
	if e, ok := errors.AsType[*profile.Error](err); ok {
		if e.NotFound {
			return exitNotFound, e.Try
		}
		return exitInvalid, e.Try
	}
	var u *usageError
	if errors.As(err, &u) {
		return exitInvalid, u.try
	}
	var inv *apply.InvalidError
	if errors.As(err, &inv) {
		return exitInvalid, inv.Try
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return exitTimeout, ""
	}
	s, ok := status.FromError(err)
	if !ok {
		return exitInvalid, ""
	}
	if info, _ := detail[*errdetails.ErrorInfo](err); info.GetReason() == admin.ReasonQuotaExceeded {
		return exitConflict, "muster group quota " + shellQuote(info.GetMetadata()["group"]) + "; an admin of all groups can raise it"
	}
	switch s.Code() {
	case codes.InvalidArgument, codes.OutOfRange:
		return exitInvalid, ""
	case codes.NotFound:
		return exitNotFound, ""
	case codes.AlreadyExists, codes.Aborted:
		return exitConflict, ""
	case codes.FailedPrecondition:
		return exitConflict, ""
	case codes.Unauthenticated:
		return exitDenied, "set MUSTER_API_KEY, pass --api-key-file, or use a context that stores the key; or muster login"
	case codes.PermissionDenied:
		return exitDenied, ""
	case codes.DeadlineExceeded:
		return exitTimeout, ""
	case codes.Unimplemented:
		if strings.Contains(s.Message(), "unknown service muster.v1.") {
			return exitUnavailable, "the admin address, port 7443 by default: this one may be a server's xDS port"
		}
		return exitUnavailable, "muster version; the server may be older than this command"
	default:
		return exitUnavailable, ""
	}
}

// message returns the cause without gRPC's wrapping.
func message(err error) string {
	var f *failure
	if errors.As(err, &f) {
		return f.Error()
	}
	if s, ok := status.FromError(err); ok && s.Code() != codes.OK {
		return s.Message()
	}
	return err.Error()
}

// detail returns the first error detail of type T that the server sent.
func detail[T any](err error) (T, bool) {
	var zero T
	s, ok := status.FromError(err)
	if !ok {
		return zero, false
	}
	for _, d := range s.Details() {
		if t, ok := d.(T); ok {
			return t, true
		}
	}
	return zero, false
}

// usageError is a mistake in the command line.
type usageError struct {
	err error
	try string
}

func (e *usageError) Error() string { return e.err.Error() }

func (e *usageError) Unwrap() error { return e.err }

// usagef returns a [usageError] without a suggestion.
func usagef(format string, args ...any) error {
	return &usageError{err: fmt.Errorf(format, args...)}
}

// errDifferent makes [App.Report] return exitDifferent without a message.
var errDifferent = errors.New("different")

// classifyCall returns the exit code and the suggestion for a call that the client gave up or did not make.
func classifyCall(e *failover.Error) (code int, try string) {
	const upgrade = "upgrade the servers first; see docs/upgrade.md"
	switch e.Cause {
	case failover.TooLarge:
		return exitInvalid, "muster apply with a subset of the files at a time, then this command again: unchanged resources do not count"
	case failover.MissingFeature:
		return exitConflict, upgrade
	case failover.MissingMethod:
		return exitUnavailable, upgrade
	case failover.TimedOut:
		return exitTimeout, "muster cluster peers; or a longer --request-timeout"
	case failover.NoMajority:
		return exitUnavailable, "muster cluster peers, which shows which servers are reachable"
	case failover.OutcomeUnknown:
		return exitUnavailable, "muster history, which shows whether a change was committed; a large one may need a longer --request-timeout"
	case failover.NotReady:
		return exitUnavailable, "again in a moment; the servers are electing a leader or starting"
	case failover.NoTLS:
		return exitUnavailable, "http://" + e.Addresses[0].HostPort
	case failover.NoPlaintext:
		return exitUnavailable, "https://" + e.Addresses[0].HostPort
	case failover.UnknownCA:
		return exitUnavailable, "--ca-file FILE or MUSTER_CA_FILE, with the CA of the servers' certificates"
	}
	if e.Addresses.String() == profile.DefaultAddr {
		return exitUnavailable, "muster dev, which starts a server here; or set MUSTER_ADDR"
	}
	return exitUnavailable, "check MUSTER_ADDR, --addr or the context"
}
