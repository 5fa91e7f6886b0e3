package gateway

import (
	"bytes"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	streamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stream/v3"
	commonv1 "go.opentelemetry.io/proto/otlp/common/v1"
	logsv1 "go.opentelemetry.io/proto/otlp/logs/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/otlp"
)

func logTo(t *testing.T, format map[string]any) []*accesslogv3.AccessLog {
	t.Helper()
	fields, err := structpb.NewStruct(format)
	if err != nil {
		t.Fatal(err)
	}
	return []*accesslogv3.AccessLog{{ConfigType: &accesslogv3.AccessLog_TypedConfig{TypedConfig: pack(&streamv3.StdoutAccessLog{
		AccessLogFormat: &streamv3.StdoutAccessLog_LogFormat{LogFormat: &corev3.SubstitutionFormatString{
			Format: &corev3.SubstitutionFormatString_JsonFormat{JsonFormat: fields},
		}},
	})}}}
}

func TestAccessLog_RefusesWhatItCannotWrite(t *testing.T) {
	for want, format := range map[string]map[string]any{
		`"a" is not a string`:              {"a": 1},
		"operator %NONSENSE% is not":       {"a": "%NONSENSE%"},
		"operator %METADATA(CLUSTER:a:b)%": {"a": "%METADATA(CLUSTER:a:b)%"},
	} {
		if _, err := bareLab(t).gw.newAccessLogs(logTo(t, format)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: %v, want %s", format, err, want)
		}
	}
}

func TestAppendText_IsJSON(t *testing.T) {
	for text, want := range map[string]string{
		"":            `""`,
		"plain /a-b":  `"plain /a-b"`,
		`a"b\`:        `"a\"b\\"`,
		"two\nlines":  `"two\nlines"`,
		"é":           `"é"`,
		"\xffinvalid": "\"\ufffdinvalid\"",
	} {
		if got := string(appendText(nil, text)); got != want {
			t.Errorf("%q is written %s, want %s", text, got, want)
		}
	}
}

// A reader that does not read holds up no request, and costs a limited amount of memory.
func TestLineWriter_DropsWhatNobodyReads(t *testing.T) {
	r, w := io.Pipe()
	var said bytes.Buffer
	l := newLineWriter(w, slog.New(slog.NewTextHandler(&said, nil)))
	line := bytes.Repeat([]byte("x"), 1<<20)
	for range 20 {
		l.write(line)
	}
	l.mu.Lock()
	held := len(l.held)
	l.mu.Unlock()
	if held > maxLines+len(line) {
		t.Errorf("%d bytes are held", held)
	}
	go func() { _, _ = io.Copy(io.Discard, r) }()
	l.close()
	_ = w.Close()
	if !strings.Contains(said.String(), "dropped") {
		t.Errorf("the log says %q", &said)
	}
}

func TestRecordFormat_IsOTLP(t *testing.T) {
	l := newLab(t)
	var records recordFormat
	for _, format := range []string{"%REQ(:METHOD)%", "%RESPONSE_CODE%", "%ROUTE_NAME%"} {
		value, err := newText(format)
		if err != nil {
			t.Fatal(err)
		}
		records = append(records, attribute{"k", value})
	}
	x := &exchange{gw: l.gw, w: httptest.NewRecorder(), method: "GET", status: 503, started: time.Unix(1, 5)}
	want := &logsv1.ScopeLogs{LogRecords: []*logsv1.LogRecord{{
		TimeUnixNano: 1000000005, Attributes: []*commonv1.KeyValue{otlp.Attribute("k", "GET"), otlp.Attribute("k", "503"), otlp.Attribute("k", "-")},
	}}}
	got := &logsv1.ScopeLogs{}
	if err := proto.Unmarshal(records.appendLine(nil, x), got); err != nil || !proto.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}

func TestCollector_KeepsTheNeighboursOfARefusedRecord(t *testing.T) {
	var stored atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if bytes.Contains(body, []byte("poison")) {
			w.WriteHeader(http.StatusRequestEntityTooLarge)
			return
		}
		stored.Add(int64(bytes.Count(body, []byte("neighbour"))))
	}))
	defer server.Close()
	l := newLab(t, edsCluster("collector", server.Listener.Addr().String())...)
	var records []byte
	for _, text := range []string{"neighbour", "poison", "neighbour"} {
		records = otlp.Append(records, &logsv1.LogRecord{Body: otlp.Value(text)})
	}
	_, err := collector{gw: l.gw, url: server.URL, cluster: "collector", timeout: time.Minute}.Write(records)
	if err == nil || stored.Load() != 2 {
		t.Errorf("%d records were stored, with the error %v; want 2, and an error for the third", stored.Load(), err)
	}
}
