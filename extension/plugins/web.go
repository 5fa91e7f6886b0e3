package plugins

import (
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/extension"
)

// maxAnswer bounds what a service answers, in bytes.
const maxAnswer = 1 << 20

// web holds the connections to the services that plugins ask.
type web struct {
	verified, unverified *http.Transport
	answers              *store[string] // that need not be asked for again
	log                  *slog.Logger
	warned               atomic.Int64 // Unix seconds
}

func newWeb(log *slog.Logger) *web {
	w := &web{log: log, verified: &http.Transport{MaxIdleConnsPerHost: 256, IdleConnTimeout: time.Minute, TLSHandshakeTimeout: time.Minute}}
	w.answers = newStore[string](16 * maxAnswer)
	w.unverified = w.verified.Clone()
	w.unverified.TLSClientConfig = &tls.Config{InsecureSkipVerify: true} // for ssl_verify: false
	return w
}

func (w *web) run(ctx context.Context) {
	<-ctx.Done()
	w.verified.CloseIdleConnections()
	w.unverified.CloseIdleConnections()
}

// warn logs the failure of a service, at most once a second.
func (w *web) warn(plugin string, err error) {
	if now := time.Now().Unix(); w.warned.Swap(now) != now {
		w.log.Warn("a plugin's external service is failing", "plugin", plugin, "error", err)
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
	ctx, cancel := context.WithTimeout(ctx, time.Duration(s.Timeout)*time.Millisecond)
	defer cancel()
	method, transport := http.MethodPost, s.verified
	if body == "" {
		method = http.MethodGet
	}
	if !s.Verify {
		transport = s.unverified
	}
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header = header
	header["Idempotency-Key"] = nil // has net/http ask again if an idle connection was closed
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(http.MaxBytesReader(nil, resp.Body, maxAnswer))
	return &extension.Response{Status: resp.StatusCode, Body: text}, err
}
