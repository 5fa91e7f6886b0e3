package plugins

import (
	"context"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/extension/internal/outbound"
)

// maxAnswer bounds what a service answers, in bytes.
const maxAnswer = 1 << 20

// web holds the connections to the services that plugins ask.
type web struct {
	connections *outbound.Pool
	answers     *store[string] // that need not be asked for again
	host        *extension.Host
	warned      atomic.Int64 // Unix seconds
}

func newWeb(host *extension.Host) *web {
	return &web{host: host, connections: outbound.NewPool(), answers: newStore[string](16 * maxAnswer)}
}

// report records the outcome of a call to a service, and logs a failure. err is nil after a success.
func (w *web) report(plugin, url string, err error) {
	w.host.ReportDependency(plugin, url, err)
	if err != nil {
		w.warn(plugin, err)
	}
}

// warn logs the failure of a service, at most once a second.
func (w *web) warn(plugin string, err error) {
	if now := time.Now().Unix(); w.warned.Swap(now) != now {
		w.host.Logger.Warn("a plugin's external service is failing", "plugin", plugin, "error", err)
	}
}

// service is part of the configurations that ask one.
type service struct {
	*web `json:"-"`
	outbound.Trust
	Timeout int `json:"timeout"` // in milliseconds
}

// ask sends a POST, or a GET if there is no body. It follows no redirect.
func (s service) ask(ctx context.Context, url string, header http.Header, body string) (*extension.Response, error) {
	return s.askUpTo(ctx, maxAnswer, url, header, body)
}

// askUpTo is ask with a limit on the size of the response, in bytes.
func (s service) askUpTo(ctx context.Context, limit int64, url string, header http.Header, body string) (*extension.Response, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(s.Timeout)*time.Millisecond)
	defer cancel()
	method := http.MethodPost
	if body == "" {
		method = http.MethodGet
	}
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header = header
	resp, err := s.send(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(http.MaxBytesReader(nil, resp.Body, limit))
	return &extension.Response{Status: resp.StatusCode, Body: text}, err
}

// send makes a request that may be repeated without harm.
func (s service) send(req *http.Request) (*http.Response, error) {
	if req.Header["Idempotency-Key"] == nil {
		req.Header["Idempotency-Key"] = nil // has net/http ask again if an idle connection was closed
	}
	return s.connections.Transport(s.Trust).RoundTrip(req)
}
