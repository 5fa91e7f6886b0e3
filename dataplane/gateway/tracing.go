package gateway

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	tracev3 "github.com/envoyproxy/go-control-plane/envoy/config/trace/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	detectorsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/tracers/opentelemetry/resource_detectors/v3"
	tracingv3 "github.com/envoyproxy/go-control-plane/envoy/type/tracing/v3"
	commonv1 "go.opentelemetry.io/proto/otlp/common/v1"
	otlpv1 "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/otlp"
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
	t := &tracer{}
	var err error
	if t.name, err = newText(m.GetOperation()); err != nil {
		return nil, err
	}
	if t.attributes, err = newAttributes(append(slices.Clone(ownAttributes), m.GetCustomTags()...)); err != nil {
		return nil, err
	}
	resource := map[string]string{}
	for _, d := range config.GetResourceDetectors() {
		static := &detectorsv3.StaticConfigResourceDetectorConfig{}
		if err := d.GetTypedConfig().UnmarshalTo(static); err != nil {
			return nil, err
		}
		maps.Copy(resource, static.GetAttributes())
	}
	resource["service.name"] = config.GetServiceName()
	t.to, err = g.newCollector(config.GetHttpService(), resource)
	return t, err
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
// requests alone whose traceparent is malformed, or has an id of zeros.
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
		if s.trace == [16]byte{} || s.parent == [8]byte{} {
			return
		}
		s.child, s.state = true, strings.ToValidUTF8(strings.Join(x.in.Header["Tracestate"], ","), "\uFFFD")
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

// appendLine appends the request's span.
func (t *tracer) appendLine(b []byte, x *exchange) []byte {
	s := &otlpv1.Span{
		TraceId: x.span.trace[:], SpanId: x.span.id[:], TraceState: x.span.state, Name: t.name(x), Kind: otlpv1.Span_SPAN_KIND_SERVER,
		StartTimeUnixNano: uint64(x.started.UnixNano()), EndTimeUnixNano: uint64(x.gw.now().UnixNano()),
		Attributes: []*commonv1.KeyValue{otlp.Attribute("node_id", x.gw.cfg.NodeID)},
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
				s.Attributes = append(s.Attributes, otlp.Attribute(a.key, value))
			}
		}
	}
	return otlp.Append(b, s)
}
