package failover

import (
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// As in package server/admin.
const (
	reasonOutcomeUnknown = "OUTCOME_UNKNOWN"
	metaAnswering        = "voters_answering"
	metaDiskFull         = "disk_full"
)

// Cause says why the client gave up on a call, or did not make it.
type Cause int

// The causes of an Error.
const (
	Unreachable    Cause = iota // no server accepted a connection
	UnknownCA                   // a server's certificate is not trusted
	NoTLS                       // TLS was spoken to a plaintext port
	NoPlaintext                 // plaintext was spoken to a TLS port
	NotReady                    // the servers are starting, or electing a leader
	DiskFull                    // a server cannot serve, and its disk is full
	NoMajority                  // the servers have been without a leader for a while
	OutcomeUnknown              // a write may have been committed
	TimedOut                    // there was no response within Config.Timeout
	OldServer                   // the server is older than the previous release
	TooLarge                    // no server would accept the transaction
)

// Error is a failure that the client has found or explained. It wraps a gRPC status.
type Error struct {
	Cause Cause
	// Addresses are the configured servers, for the causes up to NoMajority.
	Addresses Addresses

	message string
	status  error
}

func (e *Error) Error() string { return e.message }
func (e *Error) Unwrap() error { return e.status }

// Info returns the ErrorInfo of a server's error, or nil.
func Info(err error) *errdetails.ErrorInfo {
	for _, d := range status.Convert(err).Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok {
			return info
		}
	}
	return nil
}

// Responded reports whether an error comes from a server, not from the transport.
func Responded(err error) bool { return Info(err) != nil }

// Retriable reports whether a call may be repeated: nothing was done, or the request_id prevents a
// second execution.
func Retriable(err error) bool {
	code := status.Code(err)
	return code == codes.Unavailable || (code == codes.Unknown && Info(err).GetReason() == reasonOutcomeUnknown)
}

// majorityLost reports whether a server says that it has been without a leader for a while.
func majorityLost(err error) bool { return Info(err).GetMetadata()[metaAnswering] != "" }

// unreached reports whether nothing responded at the address, as opposed to a failed handshake.
func unreached(err error) bool {
	msg := status.Convert(err).Message()
	return !strings.Contains(msg, "handshake failed") && !strings.Contains(msg, "server preface")
}

// Unavailable explains the error of a call that no server has served.
func (c *Conn) Unavailable(err error) error {
	msg := status.Convert(err).Message()
	cause, text := Unreachable, " cannot be reached: "+transportCause(msg)
	switch {
	case Info(err).GetMetadata()[metaDiskFull] != "":
		cause, text = DiskFull, ": "+msg
	case majorityLost(err):
		cause, text = NoMajority, ": "+msg
	case Info(err).GetReason() == reasonOutcomeUnknown:
		cause, text = OutcomeUnknown, ": "+msg
	case Responded(err):
		cause, text = NotReady, ": "+msg
	case strings.Contains(msg, "first record does not look like a TLS handshake"):
		cause, text = NoTLS, " does not use TLS"
	case strings.Contains(msg, "server preface") && !c.cfg.Addresses[0].TLS: // with TLS, it has refused the client's certificate
		cause, text = NoPlaintext, " does not accept plaintext gRPC"
	case strings.Contains(msg, x509.UnknownAuthorityError{}.Error()):
		cause = UnknownCA
	}
	return &Error{Cause: cause, Addresses: c.cfg.Addresses, message: c.cfg.Addresses.String() + text, status: err}
}

// transportCause returns the operating system's error from gRPC's long message.
func transportCause(msg string) string {
	if i := strings.LastIndex(msg, "desc = "); i >= 0 {
		msg = msg[i+len("desc = "):]
	}
	msg = strings.TrimPrefix(msg, "last connection error: ")
	msg = strings.TrimPrefix(msg, "connection error: ")
	msg = strings.TrimPrefix(msg, "name resolver error: ")
	if i := strings.LastIndex(msg, "dial tcp "); i >= 0 {
		if _, cause, ok := strings.Cut(msg[i:], ": "); ok {
			msg = cause
		}
	}
	return strings.Trim(msg, `"`)
}

// Timeout returns the error for no response within a time limit.
func (c *Conn) Timeout(limit time.Duration) error {
	text := strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(limit.String())
	return &Error{
		Cause: TimedOut, message: fmt.Sprintf("%s: no response within %s", c.cfg.Addresses, text),
		status: status.Error(codes.DeadlineExceeded, "no response"),
	}
}

// undecided reports whether a write that was sent and failed with err may have been committed.
func undecided(err error) bool {
	if Responded(err) {
		return Info(err).GetReason() == reasonOutcomeUnknown
	}
	code := status.Code(err)
	return code == codes.Unavailable || code == codes.DeadlineExceeded || code == codes.Canceled
}

// afterUndecided corrects the error of a write with an undecided attempt. Only a server that looks up the
// request_id knows the outcome, and one that refuses the credentials does not get that far.
func afterUndecided(err error) error {
	e := &Error{Cause: OutcomeUnknown, message: status.Convert(err).Message() + "; the change may have been committed", status: err}
	_, own := errors.AsType[*Error](err)
	switch code := status.Code(err); {
	case Info(err).GetReason() == reasonOutcomeUnknown:
		return err
	case code == codes.DeadlineExceeded:
		e.Cause = TimedOut
	case code == codes.Unavailable:
	case own, code == codes.Unauthenticated, code == codes.PermissionDenied, code == codes.Unimplemented:
		e.status = status.Error(codes.Unavailable, e.message)
	default:
		return err
	}
	return e
}
