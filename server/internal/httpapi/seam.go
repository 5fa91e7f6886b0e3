package httpapi

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/types/known/emptypb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/slots"
	"github.com/musterhq/muster/server/internal/weight"
)

const (
	// MaxBody bounds the body of a request, in bytes.
	MaxBody = 8 << 20
	// MaxDepth bounds the nesting of objects and arrays in the body of a request.
	MaxDepth = 64
	// AddressKey is the gRPC metadata key of the HTTP client's address. Only the server behind the
	// in-memory connection reads it.
	AddressKey = "muster-client-address"
	// OutlineKey is the gRPC metadata key that marks the call of [CheckReader], with the number of values in the body.
	// Only the server behind the in-memory connection reads it.
	OutlineKey = "muster-outline-values"

	// maxWarningBytes bounds the Warning headers of a response. nginx accepts 4 KiB of headers.
	maxWarningBytes = 3000
	maxWarningRunes = 400

	reasonTooLarge = "BODY_TOO_LARGE"
)

// Outgoing returns the context for gRPC calls on behalf of a request. It carries the request's
// credentials and the address of its connection, and no other header.
func Outgoing(r *http.Request) context.Context {
	md := metadata.Pairs(AddressKey, r.RemoteAddr)
	for _, name := range []string{"x-api-key", "authorization"} {
		if values := r.Header.Values(name); len(values) > 0 {
			md.Set(name, printable(values[0]))
		}
	}
	return metadata.NewOutgoingContext(r.Context(), md)
}

// printable replaces the characters that gRPC refuses to send, so that such a key counts as a wrong one.
func printable(s string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' {
			return '?'
		}
		return r
	}, s)
}

// Authenticate returns a gRPC status unless the request has valid credentials with some role. Call
// it before work that strangers must not cause, such as reading a body. For a large body it
// waits while the caller has too many others under way.
func Authenticate(conn grpc.ClientConnInterface, r *http.Request) error {
	_, err := Caller(conn, r)
	return err
}

// Caller is [Authenticate] that also returns who the caller is.
func Caller(conn grpc.ClientConnInterface, r *http.Request) (*musterv1.WhoAmIResponse, error) {
	who, err := musterv1.NewAccessServiceClient(conn).WhoAmI(Outgoing(r), &musterv1.WhoAmIRequest{})
	if admit, large := r.Context().Value(admitKey{}).(func(string) error); large && err == nil {
		err = admit(who.GetName())
	}
	return who, err
}

// ReadBody returns the body of a request, or a gRPC status if it exceeds MaxBody or MaxDepth.
func ReadBody(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	if r.ContentLength > MaxBody {
		return nil, tooLarge()
	}
	if coding := r.Header.Get("Content-Encoding"); coding != "" && coding != "identity" {
		return nil, invalid("", "the body must not be compressed")
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, MaxBody))
	if _, large := errors.AsType[*http.MaxBytesError](err); large {
		return nil, tooLarge()
	}
	if err != nil {
		return nil, invalid("", "the body is incomplete")
	}
	if tooDeep(body) {
		return nil, invalid("", fmt.Sprintf("the body is nested more than %d levels deep", MaxDepth))
	}
	return body, nil
}

// CheckQuota returns a gRPC status if a large body cannot fit the quota of a group, or the caller may not see the
// group. Call it before decoding the body.
func CheckQuota(conn grpc.ClientConnInterface, r *http.Request, group string, body []byte) error {
	if len(body) <= slots.Large {
		return nil
	}
	quota, err := musterv1.NewAccessServiceClient(conn).GetQuota(Outgoing(r), &musterv1.GetQuotaRequest{Group: group})
	if err != nil || quota.GetQuota() == nil {
		return err
	}
	return weight.OfJSON(r.URL.Path, body).Check(group, quota)
}

// CheckReader returns a gRPC status for a large body if the caller has no write permission, and either may not make the
// request or sends too many values. Call it before decoding the body.
//
// request returns the unary method that the body leads to, and a request with its group and first change. It gets the
// body's [weight.OutlineJSON]. The server refuses and audits that request like any other, but never runs it.
func CheckReader(conn grpc.ClientConnInterface, r *http.Request, body []byte, request func(outline []byte) (string, proto.Message)) error {
	if len(body) <= slots.Large {
		return nil
	}
	outline, values := weight.OutlineJSON(body)
	method, req := request(outline)
	return conn.Invoke(metadata.AppendToOutgoingContext(Outgoing(r), OutlineKey, strconv.FormatUint(values, 10)), method, req, &emptypb.Empty{})
}

// tooDeep reports whether JSON text exceeds MaxDepth. It does not check the syntax.
func tooDeep(text []byte) bool {
	depth, quoted := 0, false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '"':
			quoted = !quoted
		case quoted && c == '\\':
			i++
		case quoted:
		case c == '{' || c == '[':
			if depth++; depth > MaxDepth {
				return true
			}
		case c == '}' || c == ']':
			depth = max(depth-1, 0)
		}
	}
	return false
}

func tooLarge() error {
	return failure(codes.ResourceExhausted, reasonTooLarge,
		fmt.Sprintf("the request is larger than %d MiB: split it, or use muster apply, which sends it in parts", MaxBody>>20))
}

// invalid returns an error like those of the services for a problem at a field, which may be empty.
func invalid(field, problem string) error {
	field, problem = fmt.Sprintf("%.300s", strings.ToValidUTF8(field, "?")), fmt.Sprintf("%.500s", strings.ToValidUTF8(problem, "?"))
	message := problem
	if field != "" {
		message = field + ": " + problem
	}
	return failure(codes.InvalidArgument, "INVALID", message, &errdetails.BadRequest{
		FieldViolations: []*errdetails.BadRequest_FieldViolation{{Field: field, Description: problem}},
	})
}

func failure(code codes.Code, reason, message string, details ...protoadapt.MessageV1) error {
	return withDetails(status.New(code, message), append([]protoadapt.MessageV1{&errdetails.ErrorInfo{Domain: "muster", Reason: reason}}, details...)...)
}

func withDetails(st *status.Status, details ...protoadapt.MessageV1) error {
	if with, err := st.WithDetails(details...); err == nil {
		st = with
	}
	return st.Err()
}

// Status returns the HTTP status code for a gRPC status.
func Status(err error) int {
	st := status.Convert(err)
	for _, detail := range st.Details() {
		switch info, _ := detail.(*errdetails.ErrorInfo); info.GetReason() {
		case reasonTooLarge:
			return http.StatusRequestEntityTooLarge
		case reasonNotAcked:
			return http.StatusFailedDependency
		case "DISK_FULL":
			return http.StatusInsufficientStorage
		}
	}
	if st.Code() == codes.FailedPrecondition { // the request is well-formed, and the state is in its way
		return http.StatusConflict
	}
	return runtime.HTTPStatusFromCode(st.Code())
}

// Warn adds a Warning header for each warning, in the format of Kubernetes. If they are too many, the
// last header counts the rest.
func Warn(w http.ResponseWriter, warnings []*musterv1.Warning) {
	add := func(quoted string) { w.Header().Add("Warning", "299 muster "+quoted) }
	size := 0
	for i, warning := range warnings {
		text := warning.GetMessage()
		if warning.GetField() != "" {
			text = warning.GetField() + ": " + text
		}
		if warning.GetHint() != "" {
			text += "; " + warning.GetHint()
		}
		quoted := strconv.QuoteToASCII(fmt.Sprintf("%.*s", maxWarningRunes, text))
		if size += len("Warning: 299 muster \r\n") + len(quoted); size > maxWarningBytes {
			add(fmt.Sprintf(`"%d more warnings are not listed"`, len(warnings)-i))
			return
		}
		add(quoted)
	}
}
