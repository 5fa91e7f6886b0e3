package gateway

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	tracev3 "github.com/envoyproxy/go-control-plane/envoy/config/trace/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	detectorsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/tracers/opentelemetry/resource_detectors/v3"
	tracingv3 "github.com/envoyproxy/go-control-plane/envoy/type/tracing/v3"
	commonv1 "go.opentelemetry.io/proto/otlp/common/v1"
	resourcev1 "go.opentelemetry.io/proto/otlp/resource/v1"
	otlpv1 "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/wire"
)

// tracer sends spans of a connection manager's requests to a collector.
type tracer struct {
	to         *lineWriter
	name       func(x *exchange) string
	attributes []attribute
}

// attribute is one of a span. An empty value leaves it out.
type attribute struct {
	key   string
	value func(x *exchange) string
}

// span is the gateway's part of a trace. It is immutable.
type span struct {
	trace      [16]byte
	id, parent [8]byte
	child      bool // there is a parent
	state      string
	sampled    bool
}

// ownAttributes are those that Envoy gives every span.
var ownAttributes = []*tracingv3.CustomTag{
	spanTag("http.method", "%REQ(:METHOD)%"),
	spanTag("http.protocol", "%PROTOCOL%"),
	spanTag("http.status_code", "%RESPONSE_CODE%"),
	spanTag("user_agent", "%REQ(USER-AGENT)%"),
	spanTag("guid:x-request-id", "%REQ(X-REQUEST-ID)%"),
	spanTag("peer.address", "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%"),
	spanTag("request_size", "%BYTES_RECEIVED%"),
	spanTag("response_size", "%BYTES_SENT%"),
	spanTag("response_flags", "%RESPONSE_FLAGS%"),
	spanTag("upstream_address", "%UPSTREAM_HOST%"),
}

func spanTag(name, value string) *tracingv3.CustomTag {
	return &tracingv3.CustomTag{Tag: name, Type: &tracingv3.CustomTag_Value{Value: value}}
}

// newTracer returns nil for no tracing.
func (g *Gateway) newTracer(m *hcmv3.HttpConnectionManager_Tracing) (*tracer, error) {
	if m == nil {
		return nil, nil
	}
	config := &tracev3.OpenTelemetryConfig{}
	if err := m.GetProvider().GetTypedConfig().UnmarshalTo(config); err != nil {
		return nil, err
	}
	if name := config.GetSampler().GetName(); name != wire.TraceSampler {
		return nil, fmt.Errorf("sampler %q is not supported", name)
	}
	to := config.GetHttpService().GetHttpUri()
	if to == nil {
		return nil, errors.New("only an http_service is supported")
	}
	t := &tracer{}
	var err error
	if t.name, err = newText(m.GetOperation()); err != nil {
		return nil, err
	}
	if t.attributes, err = newAttributes(append(slices.Clone(ownAttributes), m.GetCustomTags()...)); err != nil {
		return nil, err
	}
	resource, err := g.newResource(config)
	if err != nil {
		return nil, err
	}
	w := traceWriter{gw: g, to: collector{url: to.GetUri(), cluster: to.GetCluster(), timeout: to.GetTimeout().AsDuration()}, resource: resource, headers: headerLines(config.GetHttpService().GetRequestHeadersToAdd())}
	t.to = g.writers.get(w, w, g.log)
	return t, nil
}

// newResource encodes what all spans have in common.
func (g *Gateway) newResource(config *tracev3.OpenTelemetryConfig) (string, error) {
	texts := map[string]string{}
	for _, d := range config.GetResourceDetectors() {
		static := &detectorsv3.StaticConfigResourceDetectorConfig{}
		if err := d.GetTypedConfig().UnmarshalTo(static); err != nil {
			return "", err
		}
		maps.Copy(texts, static.GetAttributes())
	}
	texts["service.name"] = config.GetServiceName()
	r := &resourcev1.Resource{}
	for _, key := range slices.Sorted(maps.Keys(texts)) {
		r.Attributes = append(r.Attributes, textAttribute(key, texts[key]))
	}
	b, err := proto.Marshal(r)
	return string(b), err
}

func textAttribute(key, value string) *commonv1.KeyValue {
	return &commonv1.KeyValue{Key: key, Value: &commonv1.AnyValue{Value: &commonv1.AnyValue_StringValue{StringValue: strings.ToValidUTF8(value, "\uFFFD")}}}
}

func newAttributes(tags []*tracingv3.CustomTag) ([]attribute, error) {
	var out []attribute
	for _, t := range tags {
		if t.GetMetadata() != nil {
			return nil, fmt.Errorf("custom_tags %q: only a value is supported", t.GetTag())
		}
		value, err := newText(t.GetValue())
		if err != nil {
			return nil, fmt.Errorf("custom_tags %q: %w", t.GetTag(), err)
		}
		out = append(out, attribute{t.GetTag(), value})
	}
	return out, nil
}

// newText compiles a format whose value is a text, empty for none.
func newText(text string) (func(x *exchange) string, error) {
	if get := logTexts[text]; get != nil {
		return get, nil
	}
	if number := logNumbers[text]; number != nil {
		return func(x *exchange) string {
			if n, ok := number(x); ok {
				return strconv.FormatInt(n, 10)
			}
			return ""
		}, nil
	}
	f, err := newFormat(text)
	return func(x *exchange) string { return f.eval(x, x.w.Header()) }, err
}

// routeURI is the URI of a traced route, else its name.
func routeURI(x *exchange) string {
	if x.route == nil {
		return ""
	}
	return cmp.Or(x.route.metadata[wire.TraceMetadata].GetFields()[wire.TraceURI].GetStringValue(), x.route.name)
}

// traceparent is version, trace, parent and flags.
var traceparent = regexp.MustCompile(`^([0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})$`)

// startSpan begins the request's span where its route, or else all, has one. Like Envoy it leaves
// requests alone whose traceparent is malformed.
func (x *exchange) startSpan(all *structpb.Struct) {
	how := x.route.metadata[wire.TraceMetadata]
	if how == nil {
		how = all
	}
	if x.chain.tracer == nil || how == nil {
		return
	}
	s := &span{}
	_, _ = rand.Read(s.trace[:]) // never fails
	_, _ = rand.Read(s.id[:])
	random, _ := x.headerValue(headerName(wire.RandomHeader))
	s.sampled = random < how.GetFields()[wire.TraceBelow].GetStringValue()
	if parent, has := x.headerValue("Traceparent"); has {
		m := traceparent.FindStringSubmatch(parent)
		if m == nil {
			return
		}
		_, _ = hex.Decode(s.trace[:], []byte(m[2])) // the expression made sure
		_, _ = hex.Decode(s.parent[:], []byte(m[3]))
		s.child, s.state = true, strings.Join(x.in.Header["Tracestate"], ",")
		if how.GetFields()[wire.TraceParent] != nil {
			s.sampled = strings.Contains("13579bdf", m[4][1:])
		}
	}
	x.span = s
}

// tell writes the headers by which the upstream continues the trace.
func (s *span) tell(h http.Header) {
	if s == nil {
		return
	}
	flags := "-00"
	if s.sampled {
		flags = "-01"
	}
	h["Traceparent"] = []string{"00-" + hex.EncodeToString(s.trace[:]) + "-" + hex.EncodeToString(s.id[:]) + flags}
}

// Field numbers of OTLP's messages.
const (
	spansField         protowire.Number = 2 // ScopeSpans
	resourceField      protowire.Number = 1 // ResourceSpans
	scopeSpansField    protowire.Number = 2 // ResourceSpans
	resourceSpansField protowire.Number = 1 // ExportTraceServiceRequest
)

// appendLine appends the request's span as a field of ScopeSpans.
func (t *tracer) appendLine(b []byte, x *exchange) []byte {
	s := &otlpv1.Span{
		TraceId: x.span.trace[:], SpanId: x.span.id[:], TraceState: x.span.state, Name: t.name(x), Kind: otlpv1.Span_SPAN_KIND_SERVER,
		StartTimeUnixNano: uint64(x.started.UnixNano()), EndTimeUnixNano: uint64(x.gw.now().UnixNano()),
		Attributes: []*commonv1.KeyValue{textAttribute("node_id", x.gw.cfg.NodeID), textAttribute("http.url", x.scheme+"://"+x.host+requestedURI(x))},
	}
	if x.span.child {
		s.ParentSpanId = x.span.parent[:]
	}
	if x.status == 0 || x.status >= http.StatusInternalServerError {
		s.Status = &otlpv1.Status{Code: otlpv1.Status_STATUS_CODE_ERROR}
	}
	for _, list := range [][]attribute{t.attributes, x.route.attributes} {
		for _, a := range list {
			if value := a.value(x); value != "" {
				s.Attributes = append(s.Attributes, textAttribute(a.key, value))
			}
		}
	}
	encoded, err := proto.Marshal(s)
	if err != nil {
		return b // never: all texts are UTF-8
	}
	return appendField(b, spansField, encoded)
}

func appendField(b []byte, number protowire.Number, value []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(b, number, protowire.BytesType), value)
}

// traceWriter sends each write, which is the fields of a ScopeSpans, in a request.
type traceWriter struct {
	gw       *Gateway
	to       collector
	resource string // encoded
	headers  string // a line for each
}

func headerLines(headers []*corev3.HeaderValueOption) string {
	var b strings.Builder
	for _, h := range headers {
		b.WriteString(h.GetHeader().GetKey() + ":" + h.GetHeader().GetValue() + "\n")
	}
	return b.String()
}

// Write implements io.Writer.
func (w traceWriter) Write(spans []byte) (int, error) {
	header := http.Header{"Content-Type": {"application/x-protobuf"}}
	for line := range strings.Lines(w.headers) {
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ":")
		header.Set(name, value)
	}
	all := appendField(appendField(nil, resourceField, []byte(w.resource)), scopeSpansField, spans)
	return len(spans), w.gw.post(w.to, header, appendField(nil, resourceSpansField, all))
}
