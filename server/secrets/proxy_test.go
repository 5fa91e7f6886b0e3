package secrets

import (
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

// tunnelTo starts a proxy that connects every CONNECT to one address, and records the host that was asked for.
func tunnelTo(t *testing.T, address string, asked *atomic.Value) *httptest.Server {
	t.Helper()
	var tunnels sync.WaitGroup
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		tunnels.Add(1)
		defer tunnels.Done()
		asked.Store(r.Method + " " + r.Host)
		upstream, err := new(net.Dialer).DialContext(t.Context(), "tcp", address)
		if err != nil {
			t.Error(err)
			return
		}
		client, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		_, _ = io.WriteString(client, "HTTP/1.1 200 OK\r\n\r\n")
		tunnels.Go(func() {
			_, _ = io.Copy(client, upstream)
			_ = client.Close()
		})
		_, _ = io.Copy(upstream, client)
		_ = upstream.Close()
	}))
	t.Cleanup(func() {
		proxy.Close()
		tunnels.Wait()
	})
	return proxy
}

func TestVault_UsesTheProxyOnlyOnRequest(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/v1/sys/") {
			respond(w, http.StatusOK, `{"data": {"path": "kv/"}}`)
			return
		}
		respond(w, http.StatusOK, `{"data": {"key": "sesame"}}`)
	}))
	var asked atomic.Value
	t.Setenv("HTTPS_PROXY", tunnelTo(t, server.Listener.Addr().String(), &asked).URL)
	t.Cleanup(server.Close)
	t.Setenv("NO_PROXY", "other.test")

	dir := t.TempDir()
	ca := write(t, dir+"/ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	// The test server's certificate has the name example.com, which only the proxy is asked for.
	const file = `managers: [{name: vault/1, groups: [g], vault: {url: "https://example.com", mount: kv, token_file: %s, ca_file: %s, use_proxy: true}}]`
	managers := Managers{File: write(t, dir+"/secrets.yaml", fmt.Sprintf(file, write(t, dir+"/token", "t"), ca))}
	found, failed := managers.Lookup(t.Context(), "g", []string{annRef})
	if found[annRef] != "sesame" || asked.Load() != "CONNECT example.com:443" {
		t.Errorf("found %q through %v; failed: %v", found[annRef], asked.Load(), failed)
	}

	direct, err := (&vault{URL: "https://example.com", TokenFile: dir + "/token"}).connect()
	if err != nil {
		t.Fatal(err)
	}
	if transport, ok := direct.http.Transport.(*http.Transport); !ok || transport.Proxy != nil {
		t.Error("a manager without use_proxy uses a proxy")
	}
}
