package plugins

import (
	"context"
	"encoding/json"
	"errors"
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

// maxOPAResponse bounds a response of OPA, in bytes. It has all rules and data of the policy's package.
const maxOPAResponse = 32 << 20

// decision is the result of a policy.
type decision struct {
	Allow   bool
	Status  int
	Reason  any
	Headers map[string]any
}

// decisionOf reads a response of OPA. Names are case-sensitive, unlike the fields of a struct in
// encoding/json. Rules other than allow may be unrelated, so those of an unexpected type are ignored.
func decisionOf(resp *extension.Response) (d decision, err error) {
	var body, result map[string]json.RawMessage
	if json.Unmarshal(resp.Body, &body) != nil {
		return d, fmt.Errorf("status %d, and the response is not a JSON object", resp.Status)
	}
	switch {
	case body["result"] == nil && body["code"] != nil:
		return d, fmt.Errorf("status %d: %.50s: %.200s", resp.Status, body["code"], body["message"])
	case body["result"] == nil:
		return d, fmt.Errorf("status %d without a result: the policy is not loaded, or is undefined for the request", resp.Status)
	case json.Unmarshal(body["result"], &result) != nil || result == nil:
		return d, errors.New("the result is not an object: policy must name a package, or a rule whose value has allow")
	case result["allow"] != nil && json.Unmarshal(result["allow"], &d.Allow) != nil:
		return d, errors.New("allow is not a boolean")
	}
	for name, to := range map[string]any{"status_code": &d.Status, "reason": &d.Reason, "headers": &d.Headers} {
		_ = json.Unmarshal(result[name], to)
	}
	if given, isBool := d.Reason.(bool); isBool && !given {
		d.Reason = nil
	}
	return d, nil
}

func (p *opa) Request(ctx context.Context, r *extension.Request) *extension.Response {
	return inEveryReading(ctx, r, p.judge)
}

func (p *opa) judge(ctx context.Context, r *extension.Request) *extension.Response {
	url := strings.TrimSuffix(p.Host, "/") + "/v1/data/" + strings.TrimPrefix(p.Policy, "/")
	resp, err := p.askUpTo(ctx, maxOPAResponse, url, http.Header{"Content-Type": {"application/json"}}, p.input(r))
	if err != nil {
		p.report("opa", url, err)
		return extension.Text(http.StatusForbidden, "")
	}
	d, err := decisionOf(resp)
	if err != nil {
		p.report("opa", url, fmt.Errorf("policy %s: %w", p.Policy, err))
		return extension.Text(http.StatusServiceUnavailable, "")
	}
	p.report("opa", url, nil)
	header := d.header()
	if !d.Allow {
		if d.Status < 200 || d.Status > 599 {
			d.Status = http.StatusForbidden
		}
		return &extension.Response{Status: d.Status, Header: header, Body: []byte(textOf(d.Reason))}
	}
	vouch(r, p.Upstream, header)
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
