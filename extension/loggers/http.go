package loggers

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/extension/internal/outbound"
	"github.com/musterhq/muster/internal/otlp"
	"github.com/musterhq/muster/internal/ttlguard"
)

// httpConfig is what loggers that speak HTTP have in common.
type httpConfig struct {
	outbound.Trust
	Timeout float64           `json:"timeout"`
	Headers map[string]string `json:"headers"`
}

func (c httpConfig) header() http.Header {
	h := http.Header{}
	for name, value := range c.Headers {
		h.Set(name, value)
	}
	return h
}

// postFunc sends a batch to one URL.
type postFunc func(ctx context.Context, to otlp.Target, batch []entry) error

// poster posts to one of several URLs, and turns to the next when that fails.
type poster struct {
	post      postFunc
	report    func(address string, err error)
	transport *http.Transport
	targets   []otlp.Target
	current   atomic.Int64
}

// store gives each of the URLs the whole timeout, whose unit differs between plugins.
func (c httpConfig) store(in surroundings, unit time.Duration, header http.Header, urls []string, post postFunc) store {
	p := &poster{post: post, report: in.report, transport: &http.Transport{
		DialContext:         in.names.Dialer(net.Dialer{Control: ttlguard.Lower}),
		TLSClientConfig:     c.Config(),
		TLSHandshakeTimeout: 10 * time.Second, IdleConnTimeout: time.Minute,
		MaxIdleConnsPerHost: parallelBatches, MaxConnsPerHost: parallelBatches,
	}}
	s := store{send: p.send, close: p.transport.CloseIdleConnections, senders: parallelBatches, batchBytes: batchBytes}
	s.place = header.Get("X-Scope-OrgID") + " "
	for _, to := range urls {
		p.targets = append(p.targets, otlp.Target{Transport: p.transport, URL: to, Header: header, Timeout: duration(c.Timeout, unit)})
		s.timeout += duration(c.Timeout, unit)
		if u, err := url.Parse(to); err == nil {
			s.hosts = append(s.hosts, u.Host)
			s.place += u.Path
		}
	}
	return s
}

func (p *poster) send(ctx context.Context, batch []entry) (err error) {
	at := p.current.Load()
	for range p.targets {
		err = p.post(ctx, p.targets[at], batch)
		p.report(p.targets[at].URL, err)
		if _, is := errors.AsType[*partial](err); is || err == nil {
			return err
		}
		response, responded := errors.AsType[*otlp.Error](err)
		if responded && response.Final() {
			return &partial{error: err, refused: len(batch), divisible: response.Divisible()}
		}
		if responded && response.RetryAfter > 0 {
			err = &partial{error: err, again: batch, wait: response.RetryAfter}
			if response.Status == http.StatusTooManyRequests { // limits apply to the client, not to a node
				return err
			}
		} else if responded && response.Divisible() {
			err = &partial{error: err, again: batch, divisible: true}
		}
		p.transport.CloseIdleConnections() // they may be dead too, or the name may have a new address
		next := (at + 1) % int64(len(p.targets))
		p.current.CompareAndSwap(at, next)
		if at = next; ctx.Err() != nil {
			break
		}
	}
	return err
}

// lines writes each entry behind its head, and ends it with a newline.
func lines(batch []entry) []byte {
	b := buffer(batch)
	for _, e := range batch {
		b = append(append(append(b, e.head...), e.text...), '\n')
	}
	return b
}

// array writes a batch as APISIX does: as an array, unless batches are single entries.
func (c batching) array(batch []entry) []byte {
	b := buffer(batch)
	if c.Size == 1 {
		return append(b, batch[0].text...)
	}
	for i, e := range batch {
		b = append(append(b, "[,"[min(i, 1)]), e.text...)
	}
	return append(b, ']')
}

// buffer has room for a batch with its brackets.
func buffer(batch []entry) []byte {
	size := 2
	for _, e := range batch {
		size += e.size()
	}
	return make([]byte, 0, size)
}

type httpLogger struct {
	batching
	httpConfig
	URI    string `json:"uri"`
	Auth   string `json:"auth_header"`
	Concat string `json:"concat_method"`
}

func (c *httpLogger) open(in surroundings) store {
	contentType, body := "application/json", c.array
	if c.Concat == "new_line" {
		contentType, body = "text/plain", lines
	}
	header := c.header()
	if c.Auth != "" {
		header.Set("Authorization", c.Auth)
	}
	return c.store(in, time.Second, header, []string{c.URI}, func(ctx context.Context, to otlp.Target, batch []entry) error {
		_, err := to.Post(ctx, contentType, body(batch))
		return err
	})
}
