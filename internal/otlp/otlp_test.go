package otlp

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	commonv1 "go.opentelemetry.io/proto/otlp/common/v1"
	logsv1 "go.opentelemetry.io/proto/otlp/logs/v1"
	resourcev1 "go.opentelemetry.io/proto/otlp/resource/v1"
	tracev1 "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"
)

// export sends an item twice to a collector with a fixed response, and returns the request.
func export(t *testing.T, item proto.Message, response string) ([]byte, error) {
	bodies := make(chan []byte, 1)
	collector := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		bodies <- body
		_, _ = io.WriteString(w, response)
	}))
	defer collector.Close()
	to := Target{Transport: collector.Client().Transport, URL: collector.URL, Timeout: time.Minute}
	err := Export(t.Context(), to, NewSource(map[string]string{"host": "a\xff"}, "scope"), Append(Append(nil, item), item))
	return <-bodies, err
}

func TestExport_EncodesLogsAndTraces(t *testing.T) {
	resource := &resourcev1.Resource{Attributes: []*commonv1.KeyValue{Attribute("host", "a\uFFFD")}}
	scope, record, span := &commonv1.InstrumentationScope{Name: "scope"}, &logsv1.LogRecord{Body: Value("text")}, &tracev1.Span{Name: "GET"}
	for item, want := range map[proto.Message]proto.Message{
		record: &logsv1.LogsData{ResourceLogs: []*logsv1.ResourceLogs{{
			Resource: resource, ScopeLogs: []*logsv1.ScopeLogs{{Scope: scope, LogRecords: []*logsv1.LogRecord{record, record}}},
		}}},
		span: &tracev1.TracesData{ResourceSpans: []*tracev1.ResourceSpans{{
			Resource: resource, ScopeSpans: []*tracev1.ScopeSpans{{Scope: scope, Spans: []*tracev1.Span{span, span}}},
		}}},
	} {
		body, err := export(t, item, "")
		got := want.ProtoReflect().New().Interface()
		if err := errors.Join(err, proto.Unmarshal(body, got)); err != nil || !proto.Equal(got, want) {
			t.Errorf("got %v, %v; want %v", got, err, want)
		}
	}
}

func TestExport_ReportsPartialSuccess(t *testing.T) {
	for response, want := range map[string]string{
		"\x0a\x0b\x08\x02\x12\x07too old": "the collector rejected 2 items: too old",
		"\x0a\x02\x08\x01":                "the collector rejected 1 items",
		"\x0a\x09\x12\x07warning":         "",
		"{}":                              "",
	} {
		_, err := export(t, &logsv1.LogRecord{}, response)
		if rejected, is := errors.AsType[*Rejected](err); (err == nil) != (want == "") || (err != nil && (!is || rejected.Error() != want)) {
			t.Errorf("%q: %v, want %q", response, err, want)
		}
	}
}
