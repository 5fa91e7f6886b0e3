package e2e

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"
)

// readers has routes that read bodies, each with another source of its limit.
const readers = `
global_rules: [{id: all, plugins: {client-control: {max_body_size: 5000000}}}]
consumers: [{username: ann, plugins: {hmac-auth: {key_id: ann, secret_key: sesame}}}]
services:
- id: s
  upstream: {nodes: [{host: 127.0.0.1, port: %d}]}
  plugins: {request-validation: {body_schema: {type: object, required: [a]}}}
  routes:
  - {id: rule, uris: [/rule]}
  - {id: route, uris: [/route], plugins: {client-control: {max_body_size: 3000000}}}
  - {id: streaming, uris: [/streaming], plugins: {client-control: {max_body_size: 3000000, streaming: true}}}
  - {id: buffered, uris: [/buffered], plugins: {client-control: {max_body_size: 3000000}, proxy-control: {request_buffering: true}}}
  - {id: own, uris: [/own], plugins: {request-validation: {body_schema: {required: [a]}, max_req_body_size: 3000000}}}
  - {id: signed, uris: [/signed], plugins: {hmac-auth: {validate_request_body: true, max_req_body_size: 3000000}}}
  - {id: graphql, uris: [/graphql], plugins: {degraphql: {query: q, variables: [a]}}}
  - {id: moved, uris: [/moved], plugins: {redirect: {uri: /rule, ret_code: 300}}}
  - id: lua
    uris: [/lua]
    plugins:
      serverless-pre-function: {phase: rewrite, functions: ['return function() ngx.req.set_body_data(ngx.req.get_body_data() .. (" "):rep(tonumber(ngx.var.arg_more))) end']}
      serverless-post-function: {functions: ['return function() ngx.req.set_header("X-Size", #ngx.req.get_body_data()) end']}
`

// postSigned sends a body with the signature of hmac-auth. The status is 0 if the exchange broke off.
func (p *plane) postSigned(t *testing.T, path, body string, http2, chunked bool) (status int, answer string) {
	t.Helper()
	transport := &http.Transport{Protocols: &http.Protocols{}}
	transport.Protocols.SetHTTP1(!http2)
	transport.Protocols.SetUnencryptedHTTP2(http2)
	defer transport.CloseIdleConnections()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+p.gate.HTTP+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	if chunked {
		r.ContentLength = -1
	}
	date, digest, mac := time.Now().UTC().Format(http.TimeFormat), sha256.Sum256([]byte(body)), hmac.New(sha256.New, []byte("sesame"))
	fmt.Fprintf(mac, "ann\ndate: %s\n", date)
	r.Header.Set("Date", date)
	r.Header.Set("Digest", "SHA-256="+base64.StdEncoding.EncodeToString(digest[:]))
	r.Header.Set("Authorization", `Signature keyId="ann",algorithm="hmac-sha256",headers="date",signature="`+base64.StdEncoding.EncodeToString(mac.Sum(nil))+`"`)
	resp, err := (&http.Client{Transport: transport, Timeout: ackTimeout}).Do(r)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, err.Error()
	}
	return resp.StatusCode, string(text)
}

func TestExtension_BodiesFollowTheConfiguredLimit(t *testing.T) {
	t.Parallel()
	_, planes := extendedPlanes(t, withAgents+"limited", readers)
	object := func(n int) string { return `{"a":"` + strings.Repeat("x", n-8) + `"}` }
	const tooLarge = "Payload Too Large"
	for _, c := range []struct {
		path, body string
		status     int
		answer     string
	}{
		{"/rule", object(100), 200, object(100)},
		{"/rule", object(5000000), 200, object(5000000)},
		{"/rule", object(5000001), 413, tooLarge},
		{"/rule", strings.Replace(object(2000000), "a", "b", 1), 400, "missing property 'a'"},
		{"/route", object(3000000), 200, object(3000000)},
		{"/route", object(3000001), 413, tooLarge},
		{"/streaming", object(3000000), 200, object(3000000)},
		{"/streaming", object(3000001), 413, tooLarge},
		{"/buffered", object(3000000), 200, object(3000000)},
		{"/own", object(3000000), 200, object(3000000)},
		{"/own", object(3000001), 413, tooLarge},
		{"/signed", object(3000000), 200, object(3000000)},
		{"/signed", object(3000001), 413, tooLarge},
		{"/graphql", object(3000000), 200, `{"query":"q","variables":` + object(3000000) + `}`},
		{"/moved", object(100), 300, ""},
		{"/moved", object(2000000), 413, tooLarge},
		{"/lua?more=1", object(4000000), 200, object(4000000) + " "},
		{"/lua?more=2000000", object(100), 200, object(100) + strings.Repeat(" ", 2000000)},
		{"/lua?more=5000000", object(100), 500, ""},
		{"/lua?more=1", object(5000001), 413, tooLarge},
	} {
		for _, p := range planes {
			for _, way := range []struct{ http2, chunked bool }{{false, false}, {false, true}, {true, false}, {true, true}} {
				if status, answer := p.postSigned(t, c.path, c.body, way.http2, way.chunked); status != c.status || answer != c.answer {
					t.Errorf("%s, %+v: %s with %d bytes: %d with %d bytes (%.100s), want %d with %d", p.name, way, c.path, len(c.body), status, len(answer), answer, c.status, len(c.answer))
				}
			}
		}
	}
}
