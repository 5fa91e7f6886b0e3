package gateway

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	otellogv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/open_telemetry/v3"
)

// recordFormat is a record of OTLP, in JSON, for each request. A comma ends it.
type recordFormat []logField

func (f recordFormat) appendLine(b []byte, x *exchange) []byte {
	b = append(b, `{"timeUnixNano":"`...)
	b = strconv.AppendInt(b, x.started.UnixNano(), 10)
	b = append(b, `","attributes":[`...)
	for i, attribute := range f {
		if i > 0 {
			b = append(b, ',')
		}
		b = append(b, attribute.key...)
		b = attribute.value(b, x)
		b = append(b, "}}"...)
	}
	return append(b, "]},"...)
}

// newOTLPLog compiles a logger that sends attributes to a collector.
func (g *Gateway) newOTLPLog(m *otellogv3.OpenTelemetryAccessLogConfig) (func(x *exchange), error) {
	var records recordFormat
	for _, a := range m.GetAttributes().GetValues() {
		value, err := newRecordValue(a.GetValue().GetStringValue())
		if err != nil {
			return nil, fmt.Errorf("attribute %q: %w", a.GetKey(), err)
		}
		key := append(appendText([]byte(`{"key":`), a.GetKey()), `,"value":{"stringValue":`...)
		records = append(records, logField{string(key), value})
	}
	to := m.GetHttpService().GetHttpUri()
	if to == nil {
		return nil, errors.New("only an http_service is supported")
	}
	target := collector{url: to.GetUri(), cluster: to.GetCluster(), timeout: to.GetTimeout().AsDuration()}
	lines := g.writers.get(target, &collectorWriter{target, g}, g.log)
	return func(x *exchange) { g.writeLine(lines, records, x) }, nil
}

// newRecordValue compiles a format whose value is always a text, "-" for none, as Envoy's are.
func newRecordValue(text string) (func([]byte, *exchange) []byte, error) {
	value, err := newLogValue(text)
	if err != nil {
		return nil, err
	}
	return func(b []byte, x *exchange) []byte {
		begin := len(b)
		switch b = value(b, x); {
		case string(b[begin:]) == "null":
			b = append(b[:begin], `"-"`...)
		case b[begin] != '"':
			b = append(slices.Insert(b, begin, '"'), '"')
		}
		return b
	}, nil
}

// collector is where records go.
type collector struct {
	url, cluster string
	timeout      time.Duration
}

// collectorWriter sends each write, which is a list of records, in a request.
type collectorWriter struct {
	to collector
	gw *Gateway
}

// Write implements io.Writer.
func (w *collectorWriter) Write(records []byte) (int, error) {
	body := slices.Concat([]byte(`{"resourceLogs":[{"resource":{"attributes":[{"key":"node_name","value":{"stringValue":`), appendText(nil, w.gw.cfg.NodeID),
		[]byte(`}}]},"scopeLogs":[{"logRecords":[`), bytes.TrimSuffix(records, []byte(",")), []byte(`]}]}]}`))
	return len(records), w.gw.post(w.to, http.Header{"Content-Type": {"application/json"}}, body)
}

// post sends a body to a collector.
func (g *Gateway) post(to collector, header http.Header, body []byte) error {
	ctx, cancel := context.WithTimeout(context.Background(), to.timeout)
	defer cancel()
	req, err := http.NewRequest(http.MethodPost, to.url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header = header
	resp, _, err := g.table.Load().callOut(ctx, to.cluster, req, 64<<10)
	if err != nil {
		return fmt.Errorf("send to %s: %w", to.url, err)
	}
	if resp.StatusCode >= 300 {
		return fmt.Errorf("%s responded with %s", to.url, resp.Status)
	}
	return nil
}
