package audit

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	commonv1 "go.opentelemetry.io/proto/otlp/common/v1"
	logsv1 "go.opentelemetry.io/proto/otlp/logs/v1"
	resourcev1 "go.opentelemetry.io/proto/otlp/resource/v1"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
)

// Bounds of one request to a collector.
const (
	exportRecords = 500
	exportTimeout = 10 * time.Second
)

// exporter sends records to an OpenTelemetry collector. It has its own queue and goroutine, so that a
// slow collector does not hold up the replicated state.
type exporter struct {
	cfg    Config
	url    string
	client *http.Client
	queue  chan *musterv1.AuditRecord

	batch   []*logsv1.LogRecord // taken from the queue and not delivered yet
	failing bool
}

func newExporter(cfg Config) (*exporter, error) {
	u, err := url.Parse(cfg.OTLP)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil {
		return nil, errors.New("the audit collector needs a URL without a password, such as https://collector:4318")
	}
	if strings.Trim(u.Path, "/") == "" {
		u.Path = "/v1/logs"
	}
	e := &exporter{cfg: cfg, url: u.String(), queue: make(chan *musterv1.AuditRecord, maxWaiting), client: &http.Client{
		Timeout:   exportTimeout,
		Transport: &http.Transport{Proxy: http.ProxyFromEnvironment},
		// A login page that answers 200 has not taken the records.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
	_, err = e.header()
	return e, err
}

func (e *exporter) add(records []*musterv1.AuditRecord) {
	for i, r := range records {
		select {
		case e.queue <- r:
		default:
			e.cfg.Logger.Error("audit records are missing at the collector", "records", len(records)-i)
			return
		}
	}
}

// flush sends the queue, up to the first request that fails; the next call repeats that.
func (e *exporter) flush(ctx context.Context) {
	for len(e.batch)+len(e.queue) > 0 {
		for len(e.batch) < exportRecords && len(e.queue) > 0 {
			e.batch = append(e.batch, logRecord(<-e.queue))
		}
		err := e.send(ctx)
		if err != nil && !e.failing && !errors.Is(err, context.Canceled) {
			e.cfg.Logger.Warn("audit records are queued until the collector accepts them", "error", err)
		}
		if e.failing = err != nil; e.failing {
			return
		}
		e.batch = nil
	}
}

func (e *exporter) send(ctx context.Context) error {
	// LogsData is encoded like ExportLogsServiceRequest, whose package would bring a gRPC gateway.
	body, err := proto.Marshal(&logsv1.LogsData{ResourceLogs: []*logsv1.ResourceLogs{{
		Resource:  &resourcev1.Resource{Attributes: attributes("service.name", "muster", "service.instance.id", e.cfg.ServerID)},
		ScopeLogs: []*logsv1.ScopeLogs{{Scope: &commonv1.InstrumentationScope{Name: "muster.audit"}, LogRecords: e.batch}},
	}}})
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, e.url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	if req.Header, err = e.header(); err != nil {
		return err
	}
	resp, err := e.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	switch code := resp.StatusCode; {
	case code == http.StatusBadRequest, code == http.StatusRequestEntityTooLarge: // they would block all later ones
		e.cfg.Logger.Error("audit records are missing at the collector", "records", len(e.batch), "status", code)
	case code >= 300:
		return fmt.Errorf("the collector responded with %s", resp.Status)
	}
	return nil
}

// header reads the file for each request, so that a token in it can be replaced.
func (e *exporter) header() (http.Header, error) {
	header := http.Header{"Content-Type": {"application/x-protobuf"}}
	if e.cfg.OTLPHeadersFile == "" {
		return header, nil
	}
	text, err := os.ReadFile(e.cfg.OTLPHeadersFile)
	for i, line := range strings.Split(string(text), "\n") {
		if name, value, ok := strings.Cut(line, ":"); ok {
			header.Add(strings.TrimSpace(name), strings.TrimSpace(value))
		} else if strings.TrimSpace(line) != "" {
			return nil, fmt.Errorf("%s:%d: not of the form `Name: value`", e.cfg.OTLPHeadersFile, i+1)
		}
	}
	return header, err
}

func logRecord(r *musterv1.AuditRecord) *logsv1.LogRecord {
	severity := logsv1.SeverityNumber_SEVERITY_NUMBER_INFO
	if r.GetResult() != auth.ResultOK {
		severity = logsv1.SeverityNumber_SEVERITY_NUMBER_WARN
	}
	return &logsv1.LogRecord{
		TimeUnixNano: uint64(r.GetAt().AsTime().UnixNano()), SeverityNumber: severity,
		Body:       textValue(string(bytes.TrimSpace(Line(r)))),
		Attributes: attributes("author", r.GetAuthor(), "action", r.GetAction(), "group", r.GetGroup(), "result", r.GetResult()),
	}
}

func attributes(namesAndValues ...string) (all []*commonv1.KeyValue) {
	for i := 0; i < len(namesAndValues); i += 2 {
		all = append(all, &commonv1.KeyValue{Key: namesAndValues[i], Value: textValue(namesAndValues[i+1])})
	}
	return all
}

func textValue(s string) *commonv1.AnyValue {
	return &commonv1.AnyValue{Value: &commonv1.AnyValue_StringValue{StringValue: s}}
}
