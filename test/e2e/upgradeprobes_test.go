//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/musterhq/muster/internal/sleep"
)

// guardedShop has a catch-all route, which would serve the path of any guarded route that is missing.
// Envoy runs hmac-auth and request-validation in its agent.
const guardedShop = `
consumers:
- {username: ann, plugins: {key-auth: {key: ann-key}, basic-auth: {username: ann, password: word}}}
services:
- id: shop
  upstream: {nodes: [{host: 127.0.0.1, port: %s}]}
  routes:
  - {id: all, uris: [/*]}
  - {id: version, uris: [/version], plugins: {mocking: {response_example: first}}}
  - {id: key, uris: [/key/*], plugins: {key-auth: {hide_credentials: true}}}
  - {id: basic, uris: [/basic/*], plugins: {basic-auth: {hide_credentials: true}}}
  - {id: jwt, uris: [/jwt/*], plugins: {jwt-auth: {}}}
  - {id: hmac, uris: [/hmac/*], plugins: {hmac-auth: {hide_credentials: true}}}
  - {id: office, uris: [/office/*], plugins: {ip-restriction: {whitelist: [192.0.2.1]}}}
  - {id: tenant, uris: [/tenant/*], plugins: {request-validation: {header_schema: {required: [x-tenant]}}}}
`

// shopProbe is a request to guardedShop and its expected status.
type shopProbe struct {
	path, header, value string
	want                int
}

var shopProbes = []shopProbe{
	{path: "/open", want: http.StatusOK},
	{path: "/key/1", want: http.StatusUnauthorized},
	{"/key/1", "Apikey", "ann-key", http.StatusOK},
	{path: "/basic/1", want: http.StatusUnauthorized},
	{"/basic/1", "Authorization", "Basic YW5uOndvcmQ=", http.StatusOK},
	{path: "/jwt/1", want: http.StatusUnauthorized},
	{path: "/hmac/1", want: http.StatusUnauthorized},
	{path: "/office/1", want: http.StatusForbidden},
	{path: "/tenant/1", want: http.StatusBadRequest},
	{"/tenant/1", "X-Tenant", "a", http.StatusOK},
}

var errUnguarded = errors.New("served without credentials")

func (p shopProbe) send(client *http.Client, addr string) error {
	req, err := http.NewRequest(http.MethodGet, "http://"+addr+p.path, nil)
	if err != nil {
		return err
	}
	if p.header != "" {
		req.Header.Set(p.header, p.value)
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, resp.Body)
	err = errors.Join(err, resp.Body.Close())
	switch {
	case resp.StatusCode == p.want:
		return err
	case resp.StatusCode == http.StatusOK:
		return fmt.Errorf("%s: %w", p.path, errUnguarded)
	}
	return fmt.Errorf("%s: status %d, want %d", p.path, resp.StatusCode, p.want)
}

// probedPlane is a data plane under requests.
type probedPlane struct {
	name, addr string
	// clients has one client that keeps its connection and one that opens one for each request.
	clients []*http.Client
	// restarts is odd while the data plane is being restarted.
	restarts atomic.Int64
	sent     atomic.Int64
}

func (d *deployment) probed(name, addr string) *probedPlane {
	p := &probedPlane{name: name, addr: addr}
	for _, closes := range []bool{false, true} {
		client := &http.Client{Timeout: stepTimeout, Transport: &http.Transport{DisableKeepAlives: closes, MaxConnsPerHost: 1}}
		d.t.Cleanup(client.CloseIdleConnections)
		p.clients = append(p.clients, client)
	}
	return p
}

func (p *probedPlane) serves() error {
	for _, probe := range shopProbes {
		if err := probe.send(p.clients[1], p.addr); err != nil {
			return err
		}
	}
	return nil
}

// probe sends requests until ctx ends or one fails. A restart of the data plane excuses any failure
// except a guarded path that is served.
func (p *probedPlane) probe(ctx context.Context, t *testing.T, client *http.Client) {
	for ctx.Err() == nil {
		for _, probe := range shopProbes {
			before := p.restarts.Load()
			err := probe.send(client, p.addr)
			p.sent.Add(1)
			if restarted := before%2 == 1 || p.restarts.Load() != before; errors.Is(err, errUnguarded) || (err != nil && !restarted) {
				t.Errorf("%s: %v", p.name, err)
				return
			}
		}
		sleep.For(ctx, probeInterval)
	}
}
