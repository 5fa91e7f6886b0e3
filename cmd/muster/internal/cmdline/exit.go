package cmdline

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/internal/profile"
	"github.com/musterhq/muster/server/admin"
)

// The exit codes. They are stable, and docs/reference/cli.md lists them.
const (
	ExitOK          = 0
	ExitDifferent   = 1
	ExitInvalid     = 2
	ExitNotFound    = 3
	ExitConflict    = 4
	ExitDenied      = 5
	ExitUnavailable = 6
	ExitTimeout     = 7
	ExitReverted    = 8
	ExitInterrupted = 130
)

// Failure is an error with its exit code and a suggestion.
type Failure struct {
	Err  error
	Code int
	Try  string
}

func (f *Failure) Error() string { return Message(f.Err) }
func (f *Failure) Unwrap() error { return f.Err }

// Report prints err on stderr and returns the exit code.
func (a *App) Report(ctx context.Context, err error) int {
	if errors.Is(err, ErrDifferent) {
		return ExitDifferent
	}
	code, try := Classify(err)
	if ctx.Err() != nil && (errors.Is(err, context.Canceled) || status.Code(err) == codes.Canceled) {
		a.Say("Interrupted.")
		return ExitInterrupted
	}
	if a.jsonLog != nil {
		a.jsonLog.Error(Message(err), "try", try) //nolint:sloglint // the message is the one that a terminal would show
		return code
	}
	var inv *apply.InvalidError
	if errors.As(err, &inv) {
		PrintProblems(a.Env.Stderr, inv.Problems, inv.Names)
		fmt.Fprintf(a.Env.Stderr, "Error: %s\n", inv.Error())
	} else {
		fmt.Fprintf(a.Env.Stderr, "Error: %s\n", Shown(Message(err)))
	}
	if try != "" {
		fmt.Fprintf(a.Env.Stderr, "Try: %s\n", try)
	}
	return code
}

// freeSpace is the suggestion for a full disk.
const freeSpace = "again after you have freed space; muster cluster peers shows which servers have too little"

// Classify returns the exit code of an error, and a suggestion that may help.
func Classify(err error) (code int, try string) {
	var f *Failure
	if errors.As(err, &f) {
		return f.Code, f.Try
	}
	if e, ok := errors.AsType[*failover.Error](err); ok {
		return classifyCall(e)
	}
	if e, ok := errors.AsType[*profile.Error](err); ok {
		if e.NotFound {
			return ExitNotFound, e.Try
		}
		return ExitInvalid, e.Try
	}
	var u *UsageError
	if errors.As(err, &u) {
		return ExitInvalid, u.Try
	}
	var inv *apply.InvalidError
	if errors.As(err, &inv) {
		return ExitInvalid, inv.Try
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return ExitTimeout, ""
	}
	s, ok := status.FromError(err)
	if !ok {
		return ExitInvalid, ""
	}
	if info, _ := Detail[*errdetails.ErrorInfo](err); info.GetReason() == admin.ReasonQuotaExceeded {
		return ExitConflict, "muster group quota " + ShellQuote(info.GetMetadata()["group"]) + "; an admin of all groups can raise it"
	} else if info.GetReason() == admin.ReasonDiskFull {
		return ExitUnavailable, freeSpace
	}
	switch s.Code() {
	case codes.InvalidArgument, codes.OutOfRange:
		return ExitInvalid, ""
	case codes.NotFound:
		return ExitNotFound, ""
	case codes.AlreadyExists, codes.Aborted:
		return ExitConflict, ""
	case codes.FailedPrecondition:
		return ExitConflict, ""
	case codes.Unauthenticated:
		return ExitDenied, "set MUSTER_API_KEY, pass --api-key-file, or use a context that stores the key; or muster login"
	case codes.PermissionDenied:
		return ExitDenied, ""
	case codes.DeadlineExceeded:
		return ExitTimeout, ""
	case codes.Unimplemented:
		if strings.Contains(s.Message(), "unknown service muster.v1.") {
			return ExitUnavailable, "the admin address, port 7443 by default: this one may be a server's xDS port"
		}
		return ExitUnavailable, "muster version; the server may be older than this command"
	default:
		return ExitUnavailable, ""
	}
}

// Message returns the cause without gRPC's wrapping.
func Message(err error) string {
	var f *Failure
	if errors.As(err, &f) {
		return f.Error()
	}
	if s, ok := status.FromError(err); ok && s.Code() != codes.OK {
		return s.Message()
	}
	return err.Error()
}

// Detail returns the first error detail of type T that the server sent.
func Detail[T any](err error) (T, bool) {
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

// UsageError is a mistake in the command line.
type UsageError struct {
	Err error
	Try string
}

func (e *UsageError) Error() string { return e.Err.Error() }

func (e *UsageError) Unwrap() error { return e.Err }

// Usagef returns a [UsageError] without a suggestion.
func Usagef(format string, args ...any) error {
	return &UsageError{Err: fmt.Errorf(format, args...)}
}

// OrChangelog extends the suggestion for an unknown name, which an earlier release may have had. what is such as "flag".
func OrChangelog(try, what string) string {
	return try + "; for a " + what + " of an earlier release, see " + manual.URL("CHANGELOG.md")
}

// ErrDifferent makes [App.Report] return ExitDifferent without a message.
var ErrDifferent = errors.New("different")

// classifyCall returns the exit code and the suggestion for a call that the client gave up or did not make.
func classifyCall(e *failover.Error) (code int, try string) {
	switch e.Cause {
	case failover.TooLarge:
		return ExitInvalid, "muster apply with a subset of the files at a time, then this command again: unchanged resources do not count"
	case failover.OldServer:
		return ExitConflict, ""
	case failover.TimedOut:
		return ExitTimeout, "muster cluster peers; or a longer --request-timeout"
	case failover.DiskFull:
		return ExitUnavailable, freeSpace
	case failover.NoMajority:
		return ExitUnavailable, "muster cluster peers, which shows which servers are reachable"
	case failover.OutcomeUnknown:
		return ExitUnavailable, "muster history, which shows whether a change was committed; a large one may need a longer --request-timeout"
	case failover.NotReady:
		return ExitUnavailable, "again in a moment; the servers are electing a leader or starting"
	case failover.NoTLS:
		return ExitUnavailable, "http://" + e.Addresses[0].HostPort
	case failover.NoPlaintext:
		return ExitUnavailable, "https://" + e.Addresses[0].HostPort
	case failover.UnknownCA:
		return ExitUnavailable, "--ca-file FILE or MUSTER_CA_FILE, with the CA of the servers' certificates"
	}
	if e.Addresses.String() == profile.DefaultAddr {
		return ExitUnavailable, "muster dev, which starts a server here; or set MUSTER_ADDR"
	}
	return ExitUnavailable, "check MUSTER_ADDR, --addr or the context"
}
