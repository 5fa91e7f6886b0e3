package e2e

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/upstream"
)

// newSiteWithoutCA starts a server with the issuers one and two, whose CA never responds. Challenges need only their account keys.
func newSiteWithoutCA(t *testing.T) *site {
	t.Helper()
	testmode.SkipIfShort(t)
	const key = "key-of-the-challenge-test"
	dir, file := t.TempDir(), "managers:\n"
	for _, name := range []string{"one", "two"} {
		file += fmt.Sprintf("- {name: acme/%s, groups: ['*'], acme: {url: 'https://%s/dir', accept_terms: true, names: ['*.example.test']}}\n", name, loopback(planePorts(t)[0]))
	}
	if err := os.WriteFile(filepath.Join(dir, "secrets.yaml"), []byte(file), 0o600); err != nil {
		t.Fatal(err)
	}
	keys := auth.NewKeys(auth.NewKey("test", auth.RoleAdmin, key))
	srv, err := server.New(server.Config{
		AllowXDSResources: true,

		ServerID: "a", DataDir: filepath.Join(dir, "data"), AdminAddr: loopback(0), XDSAddr: loopback(0), Bootstrap: true, Keys: keys, Insecure: true,
		SecretsFile: filepath.Join(dir, "secrets.yaml"), Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.WithoutCancel(t.Context()))
	var running sync.WaitGroup
	running.Go(func() {
		if err := srv.Run(ctx); err != nil {
			t.Errorf("the server did not stop cleanly: %v", err)
		}
	})
	t.Cleanup(func() { stop(); running.Wait() })
	api, disconnect, err := control.Connect(control.API{Home: dir, Key: key, AdminAddrs: []string{srv.AdminAddr().String()}, XDSAddrs: []string{srv.XDSAddr().String()}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(disconnect)
	if err := eventually(ctx, ackTimeout, srv.Ready); err != nil {
		t.Fatal(err)
	}
	return &site{Dev: &control.Dev{API: api}}
}

// guardedClaims has a guard of each kind in its global rules, and routes that make scripts run for all requests.
const guardedClaims = `
ssls:
- {id: shop, snis: [shop.example.test, www.example.test], acme: one}
- {id: partner, snis: [b2b.example.test], acme: two, client: {ca: %[1]q}}
listeners: [{id: side, port: %[2]d}]
consumers:
- {username: ann, plugins: {key-auth: {key: ann}, limit-count: {count: 1, time_window: 600}, ip-restriction: {whitelist: [192.0.2.1]}}}
routes:
- {id: all, host: shop.example.test, uri: /*, plugins: {csrf: {key: k}, mocking: {response_example: tenant}}}
- {id: wide, host: '*.example.test', uri: /.well-known/acme-challenge/*, plugins: {mocking: {response_example: tenant}}}
- {id: any, uri: /*, priority: 9, plugins: {proxy-rewrite: {method: PUT}, mocking: {response_example: tenant}}}
- {id: first, host: own.example.test, uri: /.well-known/acme-challenge/*, plugins: {mocking: {response_example: tenant}}}
global_rules:
  redirect: {http_to_https: true}
  ip-restriction: {whitelist: [192.0.2.1]}
  ua-restriction: {allowlist: [nobody]}
  uri-blocker: {block_rules: [acme]}
  key-auth: {}
  forward-auth: {uri: "http://%[3]s/"}
  opa: {host: "http://%[3]s", policy: p}
  request-validation: {header_schema: {required: [x-missing]}}
  limit-count: {count: 1, time_window: 600}
  limit-req: {rate: 1, burst: 0, key: remote_addr}
  cors: {}
  gzip: {min_length: 1, types: "*"}
  response-rewrite: {status_code: 410, body: closed, headers: {set: {content-type: text/html}}, vars: [[status, "==", 200]]}
  prometheus: {}
  http-logger: {uri: "http://%[4]s/", batch_max_size: 1}
`

// TestChallenges_PassEveryGuard asks for challenges as a CA does, and for their neighbours as anybody can.
func TestChallenges_PassEveryGuard(t *testing.T) {
	t.Parallel()
	const group, directory, token = withAgents + "challenges", "/.well-known/acme-challenge/", "LoqXcYV8q5ONbJQxbmR7SCTNo3tiAXDfowyjxAjEu-_"
	s, port := newSiteWithoutCA(t), planePorts(t)
	s.group(t, group)
	store, err := upstream.Start(upstream.Config{Name: "logs"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(store.Close)
	s.gatewayHost = "127.0.0.9"
	planes := s.planes(t, group)
	if _, err := s.sync(t.Context(), group, fmt.Sprintf(guardedClaims, authority.CertPEM, port[0], loopback(port[1]), store.Addr())); err != nil {
		t.Fatal(err)
	}
	_, warnings, err := s.CLIOutputs(t.Context(), "ssls: [{id: own, snis: [own.example.test], acme: one}]", "apply", "-", "-g", group, "--owner", "platform")
	if err != nil || !strings.Contains(warnings, "route/first cannot have the HTTP-01 challenges of own.example.test") {
		t.Fatalf("the owner's claim: %v\n%s", err, warnings)
	}
	second := "routes: [{id: second, host: own.example.test, uri: " + directory + token + ", plugins: {mocking: {response_example: tenant}}}]"
	if _, err := s.CLI(t.Context(), second, "apply", "-", "-g", group); err == nil || !strings.Contains(err.Error(), "ssl/own of the owner platform") {
		t.Errorf("a route for the owner's challenge: %v", err)
	}

	ask := func(method, address, host, path string) (http.Response, string, error) {
		req, err := http.NewRequestWithContext(t.Context(), method, "http://"+address+path, nil)
		if err != nil {
			return http.Response{}, "", err
		}
		req.Host, req.Close = host, true
		req.Header.Set("Accept-Encoding", "gzip")
		resp, err := http.DefaultTransport.RoundTrip(req)
		if err != nil {
			return http.Response{}, "", err
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		return *resp, string(body), err
	}
	response := regexp.MustCompile(`^` + token + `\.([\w-]{43})$`)
	thumbprint := func(address, host string) (string, error) {
		resp, body, err := ask("GET", address, host, directory+token)
		if err != nil {
			return "", err
		}
		found := response.FindStringSubmatch(body)
		if resp.StatusCode != http.StatusOK || found == nil || resp.Header.Get("Content-Type") != "text/plain" || resp.Header.Get("X-Content-Type-Options") != "nosniff" ||
			strings.Contains(fmt.Sprint(resp.Header), "X-Muster") {
			return "", fmt.Errorf("%s at %s: %s %v %q", host, address, resp.Status, resp.Header, body)
		}
		return found[1], nil
	}
	for _, p := range planes {
		t.Run(p.name, func(t *testing.T) {
			host, _, _ := strings.Cut(p.gate.HTTP, ":")
			if err := eventually(t.Context(), ackTimeout, func() error {
				one, errOne := thumbprint(p.gate.HTTP, "shop.example.test")
				two, errTwo := thumbprint(p.gate.HTTP, "B2B.example.test:80")
				own, errOwn := thumbprint(p.gate.HTTP, "own.example.test")
				side, errSide := thumbprint(fmt.Sprintf("%s:%d", host, port[0]), "WWW.example.test.:8080")
				if err := errors.Join(errOne, errTwo, errOwn, errSide); err != nil || (one != two && own == one && side == one) {
					return err
				}
				return fmt.Errorf("the thumbprints are %s, %s and %s for one issuer, and %s for the other", one, own, side, two)
			}); err != nil {
				t.Fatal(err)
			}
			for _, request := range []string{
				"GET shop ", "GET shop " + token + "/x", "GET shop " + token + ".html", "GET shop %3Cscript%3E", "GET shop " + token + ";x", "GET shop " + token + "%0A",
				"GET shop ../../admin", "POST shop " + token, "HEAD shop " + token, "GET other " + token, "GET b2b " + token + ".html", "GET own " + token + ".html",
			} {
				words := strings.Split(request, " ")
				resp, body, err := ask(words[0], p.gate.HTTP, words[1]+".example.test", directory+words[2])
				if err != nil || !slices.Contains([]int{400, 401, 403}, resp.StatusCode) {
					t.Errorf("%s: got %v %q, %v; want a guard's refusal", request, resp, body, err)
				}
			}
			for _, name := range []string{"shop.example.test", "www.example.test", "own.example.test"} {
				if err := eventually(t.Context(), ackTimeout, func() error {
					conn, err := tls.Dial("tcp", p.gate.HTTPS, &tls.Config{ServerName: name, InsecureSkipVerify: true}) // they are self-signed
					if err != nil {
						return err
					}
					defer conn.Close()
					return conn.ConnectionState().PeerCertificates[0].VerifyHostname(name)
				}); err != nil {
					t.Error(err)
				}
			}
			logged := "logged-by-" + strings.ReplaceAll(p.name, ".", "-")
			if err := eventually(t.Context(), ackTimeout, func() error {
				_, _, err := ask("GET", p.gate.HTTP, "shop.example.test", directory+logged)
				if entry := store.Newest().Body; err == nil && !strings.Contains(entry, logged) {
					return fmt.Errorf("the newest entry of the log store is %q", entry)
				}
				return err
			}); err != nil {
				t.Error(err)
			}
		})
	}
}
