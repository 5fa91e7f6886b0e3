package otlp

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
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

func TestExportSplitting_LosesOnlyTheItemsThatAreRefused(t *testing.T) {
	for _, c := range []struct {
		items, stored string
		status        int
		rejected      int64 // -1 for an error of Post
	}{
		{"abcde", "abcde", 413, 0},
		{"aXbcdXe", "abcde", 400, 2},
		{"X", "", 422, 1},
		{"aXb", "", 415, -1},
		{"aXb", "", 500, -1},
	} {
		stored := make(chan string, len(c.items))
		to := serve(t, func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			logs, items := &logsv1.LogsData{}, ""
			if err := proto.Unmarshal(body, logs); err != nil {
				t.Error(err)
			}
			for _, record := range logs.GetResourceLogs()[0].GetScopeLogs()[0].GetLogRecords() {
				items += record.GetBody().GetStringValue()
			}
			if len(items) > 2 || strings.Contains(items, "X") {
				w.WriteHeader(c.status)
				return
			}
			stored <- items
		})
		var items []byte
		for _, item := range c.items {
			items = Append(items, &logsv1.LogRecord{Body: Value(string(item))})
		}
		var rejected int64
		err := ExportSplitting(t.Context(), to, Source{}, items)
		if r, is := errors.AsType[*Rejected](err); is {
			rejected = r.Items
		} else if err != nil {
			rejected = -1
		}
		got := ""
		for len(stored) > 0 {
			got += <-stored
		}
		if got != c.stored || rejected != c.rejected {
			t.Errorf("%s with %d: stored %q, error %v; want %q and %d rejected", c.items, c.status, got, err, c.stored, c.rejected)
		}
	}
}
