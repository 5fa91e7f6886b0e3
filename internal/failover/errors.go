package failover

import (
	"crypto/x509"
	"fmt"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// As in package server/admin.
const (
	reasonOutcomeUnknown = "OUTCOME_UNKNOWN"
	metaAnswering        = "voters_answering"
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
	NoMajority                  // the servers have been without a leader for a while
	OutcomeUnknown              // a server does not know whether it committed a write
	TimedOut                    // there was no response within Config.Timeout
	MissingMethod               // the server is older and lacks the method
	MissingFeature              // the server is older and would not understand the request
	TooLarge                    // no server would accept the transaction
)

// Error is a failure that the client has found or explained. It wraps a gRPC status.
type Error struct {
	Cause Cause
	// Addresses are the configured servers, for the causes up to TimedOut.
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
	return code == codes.Unavailable || code == codes.Unknown && Info(err).GetReason() == reasonOutcomeUnknown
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
	case majorityLost(err):
		cause, text = NoMajority, ": "+msg
	case Info(err).GetReason() == reasonOutcomeUnknown:
		cause, text = OutcomeUnknown, ": "+msg
	case Responded(err):
		cause, text = NotReady, ": "+msg
	case strings.Contains(msg, "first record does not look like a TLS handshake"):
		cause, text = NoTLS, " does not use TLS"
	case strings.Contains(msg, "server preface"):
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
	if i := strings.LastIndex(msg, "dial tcp "); i >= 0 {
		if _, cause, ok := strings.Cut(msg[i:], ": "); ok {
			msg = cause
		}
	}
	return strings.Trim(msg, `"`)
}

// Timeout returns the error for no response within Config.Timeout.
func (c *Conn) Timeout() error {
	limit := strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(c.cfg.Timeout.String())
	return &Error{
		Cause: TimedOut, Addresses: c.cfg.Addresses, message: fmt.Sprintf("%s: no response within %s", c.cfg.Addresses, limit),
		status: status.Error(codes.DeadlineExceeded, "no response"),
	}
}

func (c *Conn) orTimeout(err error) error {
	if status.Code(err) == codes.DeadlineExceeded && !Responded(err) {
		return c.Timeout()
	}
	return err
}
