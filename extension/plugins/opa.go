package plugins

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/musterhq/muster/extension"
)

type opa struct {
	service
	Host, Policy string
	Upstream     []string `json:"send_headers_upstream"`
	WithConsumer bool     `json:"with_consumer"`
	// Objects are the route and the service, as far as the input is to have them.
	Objects map[string]json.RawMessage
}

// decision is the result of a policy.
type decision struct {
	Allow   bool
	Status  int `json:"status_code"`
	Reason  any
	Headers map[string]any
}

func (p *opa) Request(ctx context.Context, r *extension.Request) *extension.Response {
	url := strings.TrimSuffix(p.Host, "/") + "/v1/data/" + strings.TrimPrefix(p.Policy, "/")
	resp, err := p.ask(ctx, url, http.Header{"Content-Type": {"application/json"}}, p.input(r))
	if err != nil {
		p.warn("opa", err)
		return extension.Text(http.StatusForbidden, "")
	}
	var answer struct{ Result *decision }
	if json.Unmarshal(resp.Body, &answer) != nil || answer.Result == nil {
		p.warn("opa", fmt.Errorf("status %d without a decision of the policy %s", resp.Status, p.Policy))
		return extension.Text(http.StatusServiceUnavailable, "")
	}
	d := answer.Result
	header := d.header()
	if !d.Allow {
		if d.Status < 200 || d.Status > 599 {
			d.Status = http.StatusForbidden
		}
		return &extension.Response{Status: d.Status, Header: header, Body: []byte(textOf(d.Reason))}
	}
	r.Identifying = append(append(r.Identifying, "Cookie"), p.Upstream...)
	for _, name := range p.Upstream {
		r.Header.Del(name)
		for _, v := range header.Values(name) {
			r.Header.Add(name, v)
		}
	}
	return nil
}

func (p *opa) input(r *extension.Request) string {
	port := r.Header.Get("X-Forwarded-Port")
	number, _ := strconv.Atoi(port)
	input := map[string]any{
		"type": "http",
		"request": map[string]any{
			"scheme": r.Scheme, "method": r.Method, "host": r.Var("host"), "port": number, "path": r.Var("uri"),
			"headers": headersOf(r), "query": argumentsOf(r.Query),
		},
		"var": map[string]any{"remote_addr": r.Client, "server_port": port, "timestamp": time.Now().Unix()},
	}
	for kind, object := range p.Objects {
		input[kind] = object
	}
	if name := r.Consumer(); p.WithConsumer && name != "" {
		input["consumer"] = map[string]string{"username": name, "consumer_name": name}
	}
	return textOf(map[string]any{"input": input})
}

// header returns those of the headers that HTTP allows: a policy may repeat a client's text.
func (d *decision) header() http.Header {
	h := http.Header{}
	for name, value := range d.Headers {
		values, isList := value.([]any)
		if !isList {
			values = []any{value}
		}
		for _, v := range values {
			if text := textOf(v); httpguts.ValidHeaderFieldName(name) && httpguts.ValidHeaderFieldValue(text) {
				h.Add(name, text)
			}
		}
	}
	removeFraming(h)
	return h
}

// removeFraming removes the headers that belong to one message on one connection.
func removeFraming(h http.Header) {
	for _, name := range []string{"Content-Length", "Transfer-Encoding", "Connection", "Keep-Alive", "Upgrade"} {
		delete(h, name)
	}
}

// textOf returns a string as it is, nothing for nil, and JSON for other values of JSON.
func textOf(v any) string {
	if s, ok := v.(string); ok || v == nil {
		return s
	}
	text, _ := json.Marshal(v)
	return string(text)
}
