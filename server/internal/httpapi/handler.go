package httpapi

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"regexp"
	"strconv"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/weight"
)

const (
	typeJSON   = "application/json"
	typeStream = "application/x-ndjson"
)

// decodedSlash matches a path up to the slash in a credential's ID. Proxies that rewrite a path decode its %2F.
var decodedSlash = regexp.MustCompile(`^(/v1/groups/[^/]+/resources/(?:credentials?|KIND_CREDENTIAL)/[^/%]+)/`)

// New returns the handler of the paths below /v1/. It calls the services through conn.
func New(conn grpc.ClientConnInterface) http.Handler {
	mux := runtime.NewServeMux(
		runtime.WithDisablePathLengthFallback(), // a POST must not act as another verb
		runtime.WithUnescapingMode(runtime.UnescapingModeAllExceptReserved),
		runtime.WithRoutingErrorHandler(func(_ context.Context, _ *runtime.ServeMux, _ runtime.Marshaler, w http.ResponseWriter, r *http.Request, code int) {
			writeStatus(w, code, status.Newf(codes.Unimplemented, "there is no operation %.20s %.200s: see /openapi.yaml", r.Method, r.URL.EscapedPath()))
		}),
	)
	for _, rt := range routes {
		d := rt.descriptor()
		op := &operation{route: rt, conn: conn, request: typeOf(d.Input()), response: typeOf(d.Output()), streams: d.IsStreamingServer()}
		if err := mux.HandlePath(rt.verb, rt.path, op.serve); err != nil {
			panic(err) // vet:allow the table is constant
		}
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Without a RawPath the mux would unescape the path twice.
		escaped := *r.URL
		escaped.RawPath = decodedSlash.ReplaceAllString(r.URL.EscapedPath(), "$1%2F")
		r = r.WithContext(r.Context())
		r.URL = &escaped
		mux.ServeHTTP(w, r)
	})
}

func typeOf(d protoreflect.MessageDescriptor) protoreflect.MessageType {
	t, err := protoregistry.GlobalTypes.FindMessageByName(d.FullName())
	if err != nil {
		panic(err) // vet:allow generated code registers a type with its descriptor
	}
	return t
}

// operation serves one route.
type operation struct {
	route
	conn              grpc.ClientConnInterface
	request, response protoreflect.MessageType
	streams           bool
}

func (op *operation) serve(w http.ResponseWriter, r *http.Request, path map[string]string) {
	req, o, err := op.read(w, r, path)
	switch {
	case err != nil:
	case o.once:
		err = op.answerOnce(w, r, req)
	case op.streams:
		err = op.stream(w, r, req)
	default:
		err = op.call(w, r, req, o.wait)
	}
	if err != nil {
		writeError(w, err)
	}
}

// read returns the gRPC request. Callers without valid credentials get no body read, and no other
// error than that.
func (op *operation) read(w http.ResponseWriter, r *http.Request, path map[string]string) (proto.Message, options, error) {
	var body []byte
	if r.ContentLength != 0 {
		err := Authenticate(op.conn, r)
		if err == nil {
			body, err = ReadBody(w, r)
		}
		if err == nil && weight.HasObjects(op.request.Descriptor()) {
			err = CheckQuota(op.conn, r, path["group"], body)
		}
		if err == nil && op.body != "" {
			err = CheckReader(op.conn, r, body, func(outline []byte) (string, proto.Message) { return op.fullMethod(), op.outlined(path, outline) })
		}
		if err != nil {
			return nil, options{}, err
		}
	}
	req := op.request.New().Interface()
	o, err := op.parse(r, req, path, body)
	if err != nil {
		err = cmp.Or(Authenticate(op.conn, r), err)
	}
	return req, o, err
}

// outlined returns the request for the outline of a body. If that is invalid, the request has only the path's fields.
func (op *operation) outlined(path map[string]string, outline []byte) proto.Message {
	req := op.request.New()
	if op.decode(req, path, nil, outline) != nil {
		req = op.request.New()
		_ = op.decode(req, path, nil, nil) // parse reports what is wrong
	}
	return req.Interface()
}

// parse fills the gRPC request, and returns the options.
func (op *operation) parse(r *http.Request, req proto.Message, path map[string]string, body []byte) (options, error) {
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return options{}, invalid("", "the query is malformed: "+err.Error())
	}
	o, err := op.takeOptions(r.Header, path["group"], query)
	if err == nil {
		err = op.decode(req.ProtoReflect(), path, query, body)
	}
	if err != nil {
		return o, err
	}
	switch req := req.(type) {
	case *musterv1.UpdateGroupRequest:
		err = completePatch(Outgoing(r), musterv1.NewAdminServiceClient(op.conn), req, path["group"], body)
	case interface{ GetDryRun() bool }:
		if req.GetDryRun() && o.wait != nil {
			err = invalid("wait", "cannot be combined with dry_run, which stores nothing")
		}
	}
	return o, err
}

func (op *operation) call(w http.ResponseWriter, r *http.Request, req proto.Message, wait *musterv1.WaitRequest) error {
	resp := op.response.New().Interface()
	if err := op.conn.Invoke(Outgoing(r), op.fullMethod(), req, resp); err != nil {
		return err
	}
	text, err := encode(resp)
	if err != nil {
		return err
	}
	if warned, ok := resp.(interface{ GetWarnings() []*musterv1.Warning }); ok {
		Warn(w, warned.GetWarnings())
	}
	if wait != nil {
		if err := awaitResponse(Outgoing(r), musterv1.NewFleetServiceClient(op.conn), wait, resp); err != nil {
			return err
		}
	}
	writeJSON(w, http.StatusOK, text)
	return nil
}

// answerOnce responds with one line of a stream: the last of a wait, and the first of a watch. It keeps the line's form,
// so a program that asks for JSON and reads lines gets its result too.
func (op *operation) answerOnce(w http.ResponseWriter, r *http.Request, req proto.Message) (err error) {
	ctx, cancel := context.WithCancel(Outgoing(r))
	defer cancel()
	resp := op.response.New().Interface()
	if wait, ok := req.(*musterv1.WaitRequest); ok {
		resp, err = awaitOnce(ctx, musterv1.NewFleetServiceClient(op.conn), wait)
	} else {
		var stream grpc.ClientStream
		if stream, err = op.open(ctx, req); err == nil {
			err = stream.RecvMsg(resp)
		}
	}
	if err != nil {
		return err
	}
	text, err := encode(resp)
	if err == nil {
		writeJSON(w, http.StatusOK, fmt.Appendf(nil, `{"result":%s}`, text))
	}
	return err
}

func (op *operation) open(ctx context.Context, req proto.Message) (grpc.ClientStream, error) {
	stream, err := op.conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, op.fullMethod())
	if err != nil {
		return nil, err
	}
	if err := stream.SendMsg(req); err != nil && !errors.Is(err, io.EOF) { // after EOF, RecvMsg has the error
		return nil, err
	}
	return stream, nil
}

// stream writes a line for each message. It returns an error that precedes the first one; a later
// error is the last line.
func (op *operation) stream(w http.ResponseWriter, r *http.Request, req proto.Message) error {
	ctx, cancel := context.WithCancel(Outgoing(r))
	defer cancel()
	stream, err := op.open(ctx, req)
	if err != nil {
		return err
	}
	for started := false; ; started = true {
		resp := op.response.New().Interface()
		var text []byte
		if err = stream.RecvMsg(resp); err == nil {
			text, err = encode(resp)
		}
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil && !started:
			return err
		case err != nil:
			_, _ = fmt.Fprintf(w, "{\"error\":%s}\n", encodeStatus(status.Convert(err)))
			return nil
		case !started:
			w.Header().Set("Content-Type", typeStream)
			w.Header().Set("X-Accel-Buffering", "no") // nginx would hold lines back
		}
		if _, err := fmt.Fprintf(w, "{\"result\":%s}\n", text); err != nil || http.NewResponseController(w).Flush() != nil {
			return nil //nolint:nilerr // the client is gone
		}
	}
}

// encode returns JSON on one line, without the random spaces of protojson. It may modify m.
func encode(m proto.Message) ([]byte, error) {
	markOpaque(m.ProtoReflect())
	var compact bytes.Buffer
	text, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(m)
	if err == nil {
		err = json.Compact(&compact, text)
	}
	if err != nil {
		return nil, status.Errorf(codes.Internal, "the response has no JSON form, so request it by gRPC: %v", err)
	}
	return unmarkOpaque(compact.Bytes()), nil
}

func encodeStatus(st *status.Status) []byte {
	text, err := encode(st.Proto())
	if err != nil { // a detail of an unknown type, or invalid UTF-8
		text, _ = json.Marshal(map[string]any{"code": int(st.Code()), "message": st.Message()})
	}
	return text
}

func writeError(w http.ResponseWriter, err error) { writeStatus(w, Status(err), status.Convert(err)) }

func writeStatus(w http.ResponseWriter, code int, st *status.Status) {
	if code == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", `Bearer realm="muster"`)
	}
	for _, detail := range st.Details() {
		if retry, ok := detail.(*errdetails.RetryInfo); ok {
			w.Header().Set("Retry-After", strconv.Itoa(int(math.Ceil(retry.GetRetryDelay().AsDuration().Seconds()))))
		}
	}
	writeJSON(w, code, encodeStatus(st))
}

func writeJSON(w http.ResponseWriter, code int, text []byte) {
	w.Header().Set("Content-Type", typeJSON)
	w.Header().Set("Content-Length", strconv.Itoa(len(text)+1))
	w.WriteHeader(code)
	_, _ = w.Write(append(text, '\n')) // the client may be gone
}
