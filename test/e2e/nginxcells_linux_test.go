//go:build e2e

package e2e

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"encoding/asn1"
	"errors"
	"fmt"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/test/e2e/internal/rawhttp"
	"github.com/musterhq/muster/test/e2e/pki"
	"github.com/musterhq/muster/test/e2e/ports"
)

// parseFields turns lines such as "Name: value" into fields.
func parseFields(lines ...string) (fields []rawhttp.Field) {
	for _, line := range lines {
		name, value, _ := strings.Cut(line, ":")
		fields = append(fields, rawhttp.Field{Name: name, Value: strings.TrimSpace(value)})
	}
	return fields
}

// describeFields returns the values that got has for the names in sent, and how it spells those names.
func describeFields(sent []rawhttp.Field, got rawhttp.Head) (values, names string) {
	var lines, spellings []string
	for _, f := range got.Fields {
		if slices.ContainsFunc(sent, func(s rawhttp.Field) bool { return strings.EqualFold(s.Name, f.Name) }) {
			lines, spellings = append(lines, fmt.Sprintf("%s=%.20q(%d)", strings.ToLower(f.Name), f.Value, len(f.Value))), append(spellings, f.Name)
		}
	}
	slices.Sort(lines)
	slices.Sort(spellings)
	return fmt.Sprint(lines), fmt.Sprint(slices.Compact(spellings))
}

// byteLanes is a list of targets, headers and odd responses. Each goes to a plaintext node and one with TLS, and comes
// from clients of both versions, because a proxy may have other code for each.
func (m *nginxMatrix) byteLanes() (lanes []lane) {
	var cookies []string
	for i := range 120 {
		cookies = append(cookies, fmt.Sprintf("Set-Cookie: c%d=1", i))
	}
	s3 := []string{"x-amz-meta-owner: ann", "Content-MD5: 1B2M2Y8AsgTpgAmY7PhCfg=="}
	list := []struct {
		name, request string // the first segment of the path names the route
		fields        []string
		send          bodySender
		status        int
		response      []string
		body          string
	}{
		{name: "query", request: "GET /plain/a;b=c?d=%zz;e&f=%2F&&g"},
		{name: "escapes", request: "GET /plain/%E2%82%AC/a%20b/a+b/@a:b"},
		{name: "default-double-slash", request: "GET /plain/a//b"},
		{name: "default-escaped-slash", request: "GET /plain/queues/%2F/orders"},
		{name: "original-double-slash", request: "GET /original/a//b?c=//d"},
		{name: "original-escaped-slash", request: "GET /original/queues/%2F/@scope%2fpkg"},
		{name: "original-backslash", request: "GET /original/c%5Cd/%7Ee"},
		{name: "original-dots", request: "GET /original/a/%2e%2E/b"},
		{name: "webdav", request: "PROPFIND /plain/", fields: []string{"Depth: 1"}, status: 207},
		{name: "get-zero", request: "GET /plain/", fields: []string{"Content-Length: 0"}},
		{name: "get-with-body", request: "GET /plain/", fields: []string{"Content-Length: 11"}, send: sendBytes(11)},
		{name: "post-without-length", request: "POST /plain/"},
		{name: "buffered-unsized", request: "POST /buffered/", send: sendBytes(100 << 10)},
		{name: "s3", request: "GET /plain/", fields: s3, response: append([]string{`ETag: "1"`}, s3...)},
		{name: "s3-upload", request: "PUT /plain/", fields: append([]string{"Content-Length: 100000"}, s3...), send: sendBytes(100000), response: s3},
		{name: "soap", request: "GET /plain/", fields: []string{`SOAPAction: ""`}, status: 401, response: []string{"WWW-Authenticate: Basic", "WWW-Authenticate: Bearer"}},
		{name: "odd-spelling", request: "GET /plain/", fields: []string{"x-API-key: 1"}, response: []string{"x-API-version: 1"}},
		{name: "odd-values", request: "GET /plain/", fields: []string{"Empty:", "Latin: \xe9", "Twice: 1", "Twice: 2"}, response: []string{"Empty:", "Latin: \xe9"}},
		{name: "large-cookie", request: "GET /plain/", fields: []string{"Cookie: a=" + strings.Repeat("x", 10000)}, response: cookies},
		{name: "expect", request: "PUT /plain/", fields: []string{"Content-Length: 11", "Expect: 100-continue"}, send: sendBytes(11)},
		{name: "head", request: "HEAD /plain/", response: []string{"Content-Length: 5"}},
		{name: "no-content-with-length", request: "DELETE /plain/", status: 204, response: []string{"Content-Length: 2"}},
		{name: "no-content-with-chunks", request: "DELETE /plain/", status: 204, response: []string{"Transfer-Encoding: chunked"}},
		{name: "not-modified", request: "GET /plain/", status: 304, response: []string{"Content-Length: 5"}},
		{name: "no-content-type", request: "GET /plain/", body: "<html>"},
		{name: "unknown-status", request: "GET /plain/", status: 599, body: "?"},
		{
			name: "websocket", request: "GET /upgrade/", status: 101,
			fields:   []string{"Connection: Upgrade", "Upgrade: websocket", "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==", "Sec-WebSocket-Version: 13"},
			response: []string{"Connection: upgrade", "Upgrade: websocket", "Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo="},
		},
	}
	node := &rawNode{}
	for protocol, security := range map[string]*tls.Config{"h1": nil, "tls": m.tls} {
		addr, scheme := []string{m.node(false, security, node.handle)}, map[string]string{"h1": "http", "tls": "https"}[protocol]
		for _, r := range []nginxRoute{
			{name: "plain"},
			{name: "upgrade", options: "enable_websocket: true,"},
			{name: "original", options: "plugins: {proxy-rewrite: {use_real_request_uri_unsafe: true}},"},
			{name: "buffered", options: "plugins: {proxy-control: {request_buffering: true}},", directives: "proxy_request_buffering on;"},
		} {
			r.name, r.scheme, r.nodes = protocol+"-"+r.name, scheme, addr
			m.route(r)
		}
		for _, client := range []string{"h1", "h2"} {
			var cells lane
			for _, c := range list {
				if c.status == 101 && client == "h2" {
					continue
				}
				method, target, _ := strings.Cut(c.request, " /")
				sent, answered := parseFields(c.fields...), parseFields(c.response...)
				cells = append(cells, cell{client + "/" + protocol + "/" + c.name, func(p *proxy) aspects {
					x := &rawExchange{client: client, request: rawhttp.Head{Method: method, Target: "/" + protocol + "-" + target, Fields: sent}, send: c.send}
					var spelled atomic.Value
					x.respond = func(s rawhttp.Stream, h rawhttp.Head) string {
						values, names := describeFields(sent, h)
						spelled.Store(names)
						seen, fields := fmt.Sprint(h.Method, " ", h.Target, " ", values, " ", readRequest(s, h)), answered
						if _, framed := (rawhttp.Head{Fields: fields}).Get("Content-Length"); !framed && c.status != 101 && c.status != 204 {
							fields = withLength(len(c.body), fields...)
						}
						writeResponse(s, cmp.Or(c.status, 200), c.body, fields...)
						return seen
					}
					got := node.run(p, x)
					values, names := describeFields(append(parseFields("Content-Type:"), answered...), x.response)
					if got["node"] != "nothing" && got["client"] == fmt.Sprint(cmp.Or(c.status, 200)) {
						got["response"], got["spelling"] = fmt.Sprint(values, " ", x.received, " bytes"), fmt.Sprint(spelled.Load(), names)
					}
					return got
				}})
			}
			lanes = append(lanes, cells)
		}
	}
	return lanes
}

// connectLanes has nodes that fail before they get the request.
func (m *nginxMatrix) connectLanes() (lanes []lane) {
	silent, err := net.Listen("tcp", "127.0.0.1:0") // nothing accepts, so a TLS handshake gets no response
	if err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(func() { _ = silent.Close() })
	other, err := pki.New("another CA")
	if err != nil {
		m.t.Fatal(err)
	}
	node := &rawNode{}
	healthy := m.node(false, m.tls, node.handle)
	negative := &tls.Config{Certificates: []tls.Certificate{m.withNegativeSerial(m.leaf.TLS)}}
	mutual := &tls.Config{Certificates: m.tls.Certificates, ClientAuth: tls.RequireAnyClientCert} // in TLS 1.3 it refuses after the handshake
	const inNginx = "proxy_connect_timeout 3; proxy_send_timeout 3; proxy_read_timeout 3;"
	for _, c := range []struct {
		nginxRoute
		cause string // in the log
	}{
		{nginxRoute{name: "refuses", nodes: []string{ports.Addr(m.t)}}, "refused"},
		{nginxRoute{name: "one-refuses", nodes: []string{ports.Addr(m.t), healthy}}, ""},
		{nginxRoute{name: "silent", nodes: []string{silent.Addr().String()}, upstream: "timeout: {connect: 3, send: 60, read: 60},", directives: inNginx}, "timed out|timeout"},
		{nginxRoute{name: "one-silent", nodes: []string{silent.Addr().String(), healthy}, upstream: "timeout: {connect: 3, send: 3, read: 3},", directives: inNginx}, ""},
		{nginxRoute{name: "negative-serial", nodes: []string{m.node(false, negative, node.handle)}}, ""},
		{nginxRoute{name: "mutual", nodes: []string{m.node(false, mutual, node.handle)}, directives: "proxy_ssl_protocols TLSv1.3;"}, "certificate"},
		{nginxRoute{
			name: "untrusted", nodes: []string{healthy}, upstream: fmt.Sprintf("tls: {verify: true, sni: a.test, ca: %q},", other.CertPEM),
			directives: "proxy_ssl_verify on; proxy_ssl_name a.test; proxy_ssl_trusted_certificate " + m.write("other.pem", other.CertPEM) + ";",
		}, "certificate"},
	} {
		c.scheme = "https"
		m.route(c.nginxRoute)
		var cells lane
		// With two nodes in turn, one request of each method begins at each.
		for i, method := range []string{"GET", "GET", "POST", "POST"}[len(c.nodes)%2:][:2*len(c.nodes)] {
			cells = append(cells, cell{fmt.Sprint("connect/", c.name, "/", method, "-", i), func(p *proxy) aspects {
				target := fmt.Sprint("/", c.name, "/", i)
				x := &rawExchange{client: "h1", request: rawhttp.Head{Method: method, Target: target}, respond: answerLast}
				if method == "POST" {
					x.request.Fields, x.send = withLength(11), sendBytes(11)
				}
				got := node.run(p, x)
				if c.cause != "" {
					got["cause"] = m.loggedCause(p, target, regexp.MustCompile("(?i)"+c.cause))
				}
				return got
			}})
		}
		lanes = append(lanes, cells)
	}
	return lanes
}

// loggedCause reports whether the proxy logs a line about a request that names the cause.
func (m *nginxMatrix) loggedCause(p *proxy, target string, cause *regexp.Regexp) (logged string) {
	_ = eventually(m.t.Context(), hangTimeout, func() error {
		log, err := os.ReadFile(p.log)
		for line := range bytes.Lines(log) {
			if bytes.Contains(line, []byte(target)) {
				logged = fmt.Sprint("logged ", cause.Match(line))
				return nil
			}
		}
		logged = "no line"
		return errors.Join(err, errors.New(logged))
	})
	return logged
}

// withNegativeSerial sets the sign bit of a certificate's serial number, which crypto/x509 refuses to create. The
// signature becomes invalid, so the route must not verify it.
func (m *nginxMatrix) withNegativeSerial(c tls.Certificate) tls.Certificate {
	der := slices.Clone(c.Certificate[0])
	var parsed struct {
		Signed struct {
			Version int `asn1:"explicit,tag:0"`
			Serial  asn1.RawValue
		}
	}
	if _, err := asn1.Unmarshal(der, &parsed); err != nil {
		m.t.Fatal(err)
	}
	parsed.Signed.Serial.Bytes[0] = 0x80 // a part of der
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: c.PrivateKey}
}

// distanceLanes counts the round trips of an upload over HTTP/2, instead of timing it.
func (m *nginxMatrix) distanceLanes() []lane {
	const size = 2 << 20
	node := &rawNode{}
	m.route(nginxRoute{name: "distant", scheme: "http", nodes: []string{m.node(false, nil, node.handle)}})
	return []lane{{{"time/distant-upload", func(p *proxy) aspects {
		trips := 0
		got := node.run(p, &rawExchange{
			client: "h2", request: rawhttp.Head{Method: "PUT", Target: "/distant/", Fields: withLength(size)},
			send: sendBytes(size), respond: answerLast, paused: func() { trips++ }, duration: hangTimeout,
		})
		got["trips"] = map[bool]string{false: "more than 16", true: "at most 16"}[trips <= 16]
		return got
	}}}}
}

// reloadLane reloads a proxy during a request that outlasts the time of a shutdown.
func (m *nginxMatrix) reloadLane() lane {
	const slow = 13 * time.Second
	node := &rawNode{}
	m.route(nginxRoute{name: "slow", scheme: "http", nodes: []string{m.node(false, nil, node.handle)}})
	return lane{{"time/reload", func(p *proxy) aspects {
		if p.reload == nil {
			return nil
		}
		return node.run(p, &rawExchange{client: "h1", request: rawhttp.Head{Method: "GET", Target: "/slow/"}, duration: slow, respond: func(s rawhttp.Stream, h rawhttp.Head) string {
			if err := p.reload(); err != nil {
				m.t.Errorf("reload %s: %v", p.name, err)
			}
			sleep.For(m.t.Context(), slow)
			return answerLast(s, h)
		}})
	}}}
}
