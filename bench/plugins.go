package main

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// pluginRoutes are the routes /s0/x, /s1/x and so on. The first is the baseline. NODE is a server that answers everything.
var pluginRoutes = []struct{ name, plugins, body string }{
	{name: "no plugin"},
	{name: "hmac-auth", plugins: signed},
	{name: "opa", plugins: "opa: {host: NODE, policy: p}"},
	{name: "request-validation, POST of 1 KB", plugins: "request-validation: {body_schema: {required: [a]}}", body: `{"a": "` + strings.Repeat("x", 1000) + `"}`},
	{name: "response-rewrite with a filter", plugins: "response-rewrite: {filters: [{regex: allow, replace: ALLOW}]}"},
	{name: "proxy-cache, a hit", plugins: "proxy-cache: {cache_ttl: 3600}"},
	{name: "limit-count with policy group", plugins: limited},
	{name: "http-logger", plugins: logged},
	{name: "Lua: a role check", plugins: "serverless-pre-function: {functions: ['" + roleCheck + "']}"},
	{name: "hmac-auth, limit-count and http-logger", plugins: signed + ", " + limited + ", " + logged},
}

const (
	signed  = "hmac-auth: {clock_skew: 3600}"
	limited = "limit-count: {policy: group, count: 100000000, time_window: 60}"
	logged  = "http-logger: {uri: NODE, batch_max_size: 100}"
	// roleCheck reads the claims that openid-connect would leave, as APISIX's users commonly do.
	roleCheck = `local core = require("apisix.core") return function(conf, ctx) ` +
		`local user = core.json.decode(ngx.decode_base64(core.request.header(ctx, "X-Claims") or "")) ` +
		`for _, role in ipairs(user and user.roles or {}) do if role == "admin" then return end end ` +
		`return 403, {message = "forbidden"} end`
	claims = `{"sub": "5b1f6c0e", "email": "ann@example.com", "roles": ["reader", "writer", "admin"]}`
)

func pluginConfig(node *httptest.Server) string {
	config := fmt.Sprintf(`settings: {access_log: {enabled: false}}
consumers: [{username: u, plugins: {hmac-auth: {key_id: id, secret_key: secret}}}]
services:
- name: s
  upstream: {nodes: {"%s": 1}}
  routes:
`, node.Listener.Addr())
	for i, route := range pluginRoutes {
		config += fmt.Sprintf("  - {name: r%d, uris: [/s%[1]d/x], plugins: {%s}}\n", i, strings.ReplaceAll(route.plugins, "NODE", `"`+node.URL+`"`))
	}
	return config
}

// plugins measures the CPU that a request takes with the plugins of package extension.
func (r *runner) plugins(ctx context.Context) error {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		fmt.Fprintf(w, "%-100s", `{"result": {"allow": true}}`)
	}))
	defer node.Close()
	return r.onDataPlanes(ctx, pluginConfig(node), r.pluginRows)
}

// pluginRows measures the routes in turn, so that all see the same machine.
func (r *runner) pluginRows(p dataPlane) error {
	spent := func() (sum float64, err error) {
		for _, pid := range p.pids {
			one, failed := cpuOf(pid)
			sum, err = sum+one, errors.Join(err, failed)
		}
		return sum, err
	}
	each := r.size(50, 25)
	cpu := make([][]float64, len(pluginRoutes))
	for range r.samples + 1 {
		for i, route := range pluginRoutes {
			request := signedRequest(fmt.Sprintf("/s%d/x", i), route.body)
			before, early := spent()
			var all errgroup.Group
			for _, c := range p.conns {
				all.Go(func() error { return c.repeat(request, each) })
			}
			failed := all.Wait()
			after, late := spent()
			if err := errors.Join(early, failed, late); err != nil {
				return fmt.Errorf("%s, %s: %w", p.name, route.name, err)
			}
			cpu[i] = append(cpu[i], (after-before)*1e6/float64(each*len(p.conns)))
		}
	}
	for i, route := range pluginRoutes[1:] {
		r.report.ratio("plugins", route.name, p.name, cpu[i+1][1:], cpu[0][1:]) // the first sample warms up
	}
	return nil
}

func signedRequest(path, body string) string {
	date := time.Now().UTC().Format(http.TimeFormat)
	mac := hmac.New(sha256.New, []byte("secret"))
	fmt.Fprintf(mac, "id\ndate: %s\n", date)
	head := fmt.Sprintf(" %s HTTP/1.1\r\nHost: %s\r\nDate: %s\r\nAuthorization: Signature keyId=\"id\",algorithm=\"hmac-sha256\",headers=\"date\",signature=%q\r\n",
		path, gatewayHost, date, base64.StdEncoding.EncodeToString(mac.Sum(nil)))
	head += "X-Claims: " + base64.StdEncoding.EncodeToString([]byte(claims)) + "\r\n"
	if body == "" {
		return "GET" + head + "\r\n"
	}
	return fmt.Sprintf("POST%sContent-Length: %d\r\n\r\n%s", head, len(body), body)
}

func (c *proxyClient) repeat(request string, times int) error {
	for range times {
		if _, err := io.WriteString(c, request); err != nil {
			return err
		}
		resp, err := http.ReadResponse(c.in, nil)
		if err != nil {
			return err
		}
		if n, _ := io.Copy(io.Discard, resp.Body); n != 100 || resp.StatusCode != http.StatusOK {
			return fmt.Errorf("status %d with %d bytes", resp.StatusCode, n)
		}
	}
	return nil
}
