package httpapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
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

	"github.com/musterhq/muster/internal/weight"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	typeJSON   = "application/json"
	typeStream = "application/x-ndjson"
)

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
		escaped.RawPath = r.URL.EscapedPath()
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
	req, err := op.read(w, r, path)
	switch {
	case err != nil:
	case op.streams:
		err = op.stream(w, r, req)
	default:
		err = op.call(w, r, req)
	}
	if err != nil {
		writeError(w, err)
	}
}

// read returns the gRPC request. Callers without valid credentials get no body read, and no other
// error than that.
func (op *operation) read(w http.ResponseWriter, r *http.Request, path map[string]string) (proto.Message, error) {
	var body []byte
	if r.ContentLength != 0 {
		err := Authenticate(op.conn, r)
		if err == nil {
			body, err = ReadBody(w, r)
		}
		if err == nil && weight.HasObjects(op.request.Descriptor()) {
			err = CheckQuota(op.conn, r, path["group"], body)
		}
		if err != nil {
			return nil, err
		}
	}
	req := op.request.New()
	if err := op.decode(req, path, r.URL.RawQuery, body); err != nil {
		if refused := Authenticate(op.conn, r); refused != nil {
			return nil, refused
		}
		return nil, err
	}
	return req.Interface(), nil
}

func (op *operation) call(w http.ResponseWriter, r *http.Request, req proto.Message) error {
	resp := op.response.New().Interface()
	if err := op.conn.Invoke(relayed(r), op.fullMethod(), req, resp); err != nil {
		return err
	}
	text, err := encode(resp)
	if err != nil {
		return err
	}
	if warned, ok := resp.(interface{ GetWarnings() []*musterv1.Warning }); ok {
		Warn(w, warned.GetWarnings())
	}
	writeJSON(w, http.StatusOK, text)
	return nil
}

// stream writes a line for each message. It returns an error that precedes the first one; a later
// error is the last line.
func (op *operation) stream(w http.ResponseWriter, r *http.Request, req proto.Message) error {
	ctx, cancel := context.WithCancel(relayed(r))
	defer cancel()
	stream, err := op.conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, op.fullMethod())
	if err != nil {
		return err
	}
	if err := stream.SendMsg(req); err != nil && !errors.Is(err, io.EOF) { // after EOF, RecvMsg has the error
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
