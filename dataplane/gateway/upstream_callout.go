package gateway

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
)

// callOut has a cluster answer a request of the gateway's own, and returns the response with its
// body, of at most limit bytes. The URL's host is sent as Host.
func (t *table) callOut(ctx context.Context, name string, r *http.Request, limit int64) (*http.Response, []byte, error) {
	c, ok := t.clusters.Get([]byte(name))
	if !ok || !c.transport.acquire() {
		return nil, nil, errNoServer
	}
	defer c.transport.release()
	h := c.set.Load().pick(0, false, 0)
	if h == nil {
		return nil, nil, errNoServer
	}
	r = r.WithContext(ctx)
	r.Host = r.URL.Host
	to := *r.URL
	to.Scheme, to.Host = "http", h.address
	if c.cfg.transport.tls != nil {
		to.Scheme = "https"
	}
	r.URL = (*url.URL)(&to)
	resp, err := c.transport.rt.RoundTrip(r)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, limit+1))
	if err == nil && int64(len(body)) > limit {
		err = errTooLong
	}
	return resp, body, err
}

var (
	errNoServer = errors.New("no server is available")
	errTooLong  = errors.New("the response is too large")
)
