package plugins

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/internal/ttlguard"
)

// maxAnswer bounds what a service answers, in bytes.
const maxAnswer = 1 << 20

// web holds the connections to the services that plugins ask.
type web struct {
	verified, unverified *http.Transport
	answers              *store[string] // that need not be asked for again
	names                names.Resolver
	host                 *extension.Host
	warned               atomic.Int64 // Unix seconds
}

func newWeb(host *extension.Host) *web {
	w := &web{host: host}
	w.verified = &http.Transport{
		DialContext: w.names.Dialer(net.Dialer{Control: ttlguard.Lower}), ForceAttemptHTTP2: true,
		MaxIdleConnsPerHost: 256, IdleConnTimeout: time.Minute, TLSHandshakeTimeout: time.Minute,
	}
	// A request that times out does not close an HTTP/2 connection. After a failover, the next ones would use it too.
	w.verified.HTTP2 = &http.HTTP2Config{SendPingTimeout: 5 * time.Second, PingTimeout: 5 * time.Second}
	w.answers = newStore[string](16 * maxAnswer)
	w.unverified = w.verified.Clone()
	w.unverified.TLSClientConfig = &tls.Config{InsecureSkipVerify: true} // for ssl_verify: false
	return w
}

func (w *web) run(ctx context.Context) {
	<-ctx.Done()
	w.verified.CloseIdleConnections()
	w.unverified.CloseIdleConnections()
	w.names.Close()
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
	*web    `json:"-"`
	Verify  bool `json:"ssl_verify"`
	Timeout int  `json:"timeout"` // in milliseconds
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
	if s.Verify {
		return s.verified.RoundTrip(req)
	}
	return s.unverified.RoundTrip(req)
}
