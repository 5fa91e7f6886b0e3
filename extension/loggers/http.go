package loggers

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"
)

// httpConfig is what loggers that speak HTTP have in common.
type httpConfig struct {
	Timeout float64           `json:"timeout"`
	Verify  bool              `json:"ssl_verify"`
	Headers map[string]string `json:"headers"`
}

// maxAnswer bounds what is read of a store's response. Elasticsearch answers each entry.
const maxAnswer = 8 << 20

// poster posts to one of several URLs, and turns to the next when that fails.
type poster struct {
	urls    []string
	current atomic.Int64
	header  http.Header
	client  *http.Client
}

func (c httpConfig) poster(contentType string, urls ...string) *poster {
	p := &poster{urls: urls, header: http.Header{"Content-Type": {contentType}, "User-Agent": {"muster"}}, client: &http.Client{
		Transport: &http.Transport{
			TLSClientConfig:     &tls.Config{InsecureSkipVerify: !c.Verify},
			TLSHandshakeTimeout: 10 * time.Second, IdleConnTimeout: time.Minute,
			MaxIdleConnsPerHost: parallelBatches, MaxConnsPerHost: parallelBatches,
		},
		// A redirect would lead entries and credentials elsewhere, or lose the body.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
	for name, value := range c.Headers {
		p.header.Set(name, value)
	}
	return p
}

// store posts each batch as one body. check, unless nil, reads the answer to a post that succeeded.
func (p *poster) store(timeout time.Duration, body func([]entry) []byte, check func(answer []byte, batch []entry) error) store {
	return store{
		timeout: timeout, senders: parallelBatches, batchBytes: batchBytes, close: p.client.CloseIdleConnections,
		send: func(ctx context.Context, batch []entry) error {
			answer, err := p.post(ctx, body(batch))
			if err != nil || check == nil {
				return err
			}
			return check(answer, batch)
		},
	}
}

func (p *poster) post(ctx context.Context, body []byte) (answer []byte, err error) {
	at := p.current.Load()
	for range p.urls {
		if answer, err = p.postTo(ctx, p.urls[at], body); err == nil {
			return answer, nil
		}
		next := (at + 1) % int64(len(p.urls))
		p.current.CompareAndSwap(at, next)
		if at = next; ctx.Err() != nil {
			break
		}
	}
	if withURL, is := errors.AsType[*url.Error](err); is {
		err = withURL.Err // the URL may hold a token
	}
	return nil, err
}

func (p *poster) postTo(ctx context.Context, to string, body []byte) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, to, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header = p.header
	resp, err := p.client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
	if resp.StatusCode >= 300 {
		return nil, fmt.Errorf("%s responded with %d", req.URL.Host, resp.StatusCode)
	}
	return answer, err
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

func (c *httpLogger) open(*origin) store {
	contentType, body := "application/json", c.array
	if c.Concat == "new_line" {
		contentType, body = "text/plain", lines
	}
	p := c.poster(contentType, c.URI)
	if c.Auth != "" {
		p.header.Set("Authorization", c.Auth)
	}
	return p.store(duration(c.Timeout, time.Second), body, nil)
}
