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

	logsv1 "go.opentelemetry.io/proto/otlp/logs/v1"

	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/internal/otlp"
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
	cfg       Config
	url       string
	transport *http.Transport
	queue     chan *musterv1.AuditRecord

	batch     []byte // taken from the queue and not delivered yet
	records   int    // in batch
	failing   bool
	notBefore time.Time // as the collector's Retry-After asks
}

// CheckValues returns an error for a value that [New] would refuse. It reads no file, and accepts missing fields.
func (cfg Config) CheckValues() (err error) {
	if cfg.OTLP != "" {
		_, err = cfg.collectorURL()
	}
	return err
}

func (cfg Config) collectorURL() (*url.URL, error) {
	u, err := url.Parse(cfg.OTLP)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil {
		return nil, errors.New("the audit collector needs a URL without a password, such as https://collector:4318")
	}
	return u, nil
}

func newExporter(cfg Config) (*exporter, error) {
	u, err := cfg.collectorURL()
	if err != nil {
		return nil, err
	}
	if strings.Trim(u.Path, "/") == "" {
		u.Path = "/v1/logs"
	}
	e := &exporter{cfg: cfg, url: u.String(), queue: make(chan *musterv1.AuditRecord, maxWaiting)}
	e.transport = &http.Transport{Proxy: http.ProxyFromEnvironment, DialContext: new(names.Resolver).Dial, ForceAttemptHTTP2: true}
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
	for e.records+len(e.queue) > 0 && !time.Now().Before(e.notBefore) {
		for ; e.records < exportRecords && len(e.queue) > 0; e.records++ {
			e.batch = otlp.Append(e.batch, logRecord(<-e.queue))
		}
		err := e.send(ctx)
		if err != nil && !e.failing && !errors.Is(err, context.Canceled) {
			e.cfg.Logger.Warn("audit records are queued until the collector accepts them", "error", err)
		}
		if e.failing = err != nil; e.failing {
			return
		}
		e.batch, e.records = nil, 0
	}
}

// send returns an error if the batch should be sent again. Records that the collector rejects are
// dropped, because they would block all later ones.
func (e *exporter) send(ctx context.Context) error {
	header, err := e.header()
	if err != nil {
		return err
	}
	err = otlp.ExportSplitting(ctx, otlp.Target{Transport: e.transport, URL: e.url, Header: header, Timeout: exportTimeout},
		otlp.NewSource(map[string]string{"service.name": "muster", "service.instance.id": e.cfg.ServerID}, "muster.audit"), e.batch)
	lost := int64(e.records)
	if rejected, is := errors.AsType[*otlp.Rejected](err); is {
		lost = rejected.Items
	} else if response, is := errors.AsType[*otlp.Error](err); !is {
		return err
	} else if !response.Final() {
		e.notBefore = time.Now().Add(response.RetryAfter)
		e.transport.CloseIdleConnections() // the name may have a new address
		return err
	}
	e.cfg.Logger.Error("audit records are missing at the collector", "records", lost, "error", err)
	return nil
}

// header reads the file for each request, so that a token in it can be replaced.
func (e *exporter) header() (http.Header, error) {
	header := http.Header{}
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
		Body:       otlp.Value(string(bytes.TrimSpace(Line(r)))),
		Attributes: otlp.Attributes(map[string]string{"author": r.GetAuthor(), "action": r.GetAction(), "group": r.GetGroup(), "result": r.GetResult()}),
	}
}
