package gateway

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	otellogv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/open_telemetry/v3"
	logsv1 "go.opentelemetry.io/proto/otlp/logs/v1"

	"github.com/musterhq/muster/internal/otlp"
)

// recordFormat is a log record of OTLP for each request.
type recordFormat []attribute

func (f recordFormat) appendLine(b []byte, x *exchange) []byte {
	record := &logsv1.LogRecord{TimeUnixNano: uint64(x.started.UnixNano())}
	for _, a := range f {
		record.Attributes = append(record.Attributes, otlp.Attribute(a.key, cmp.Or(a.value(x), "-"))) // as Envoy does
	}
	return otlp.Append(b, record)
}

// newOTLPLog compiles a logger that sends attributes to a collector.
func (g *Gateway) newOTLPLog(m *otellogv3.OpenTelemetryAccessLogConfig) (func(x *exchange), error) {
	var records recordFormat
	for _, a := range m.GetAttributes().GetValues() {
		value, err := newText(a.GetValue().GetStringValue())
		if err != nil {
			return nil, fmt.Errorf("attribute %q: %w", a.GetKey(), err)
		}
		records = append(records, attribute{a.GetKey(), value})
	}
	lines, err := g.newCollector(m.GetHttpService(), map[string]string{"node_name": g.cfg.NodeID})
	return func(x *exchange) { g.writeLine(lines.write, records, x) }, err
}

// collector sends each write, which is a list of records or spans. It is comparable, so
// that listeners share a writer.
type collector struct {
	gw           *Gateway
	url, cluster string
	timeout      time.Duration
	headers      string // a line for each
	source       otlp.Source
}

// newCollector returns the writer for a collector and the attributes of a resource.
func (g *Gateway) newCollector(service *corev3.HttpService, resource map[string]string) (*lineWriter, error) {
	to := service.GetHttpUri()
	if to == nil {
		return nil, errors.New("only an http_service is supported")
	}
	c := collector{gw: g, url: to.GetUri(), cluster: to.GetCluster(), timeout: to.GetTimeout().AsDuration(), source: otlp.NewSource(resource, "")}
	for _, h := range service.GetRequestHeadersToAdd() {
		c.headers += h.GetHeader().GetKey() + ":" + h.GetHeader().GetValue() + "\n"
	}
	return g.writers.get(c, c, g.log), nil
}

// Write implements io.Writer.
func (c collector) Write(items []byte) (int, error) {
	to := otlp.Target{Transport: c, URL: c.url, Header: http.Header{}, Timeout: c.timeout}
	for line := range strings.Lines(c.headers) {
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ":")
		to.Header.Set(name, value)
	}
	ctx, cancel := context.WithTimeout(context.Background(), c.timeout) // for all parts, since a shutdown waits
	defer cancel()
	err := otlp.ExportSplitting(ctx, to, c.source, items)
	c.gw.plugins.ReportDependency("opentelemetry", c.url, err)
	return len(items), err
}

// RoundTrip implements http.RoundTripper through the collector's cluster.
func (c collector) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, body, err := c.gw.table.Load().callOut(req.Context(), c.cluster, req, 64<<10)
	if err != nil {
		return nil, err
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
	return resp, nil
}
