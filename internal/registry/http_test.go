package registry_test

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/registry"
	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/internal/testregistry"
)

func serve(t *testing.T, handler http.HandlerFunc) string {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.URL
}

func respond(status int, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("X-Consul-Index", "42")
		w.Header().Set("Location", "/"+secret)
		w.WriteHeader(status)
		fmt.Fprint(w, body)
	}
}

// at returns the field that gives a registry one URL.
func at(registryType, url string) string {
	if registryType == discovery.Consul {
		return "servers: ['" + url + "']"
	}
	return "host: ['" + url + "']"
}

func withUser(url string) string { return strings.Replace(url, "://", "://ann:${{PASSWORD}}@", 1) }

// fetch describes the result of a query: "ADDRESS*WEIGHT ... of INSTANCES", or the error and who is at fault.
func fetch(t *testing.T, r *registry.Registry, q discovery.Query) string {
	t.Helper()
	list, err := r.Fetch(t.Context(), 0, q, registry.Options{})
	if text := fmt.Sprint(err, list.Skipped); strings.Contains(text, secret) {
		t.Errorf("a secret is quoted: %s", text)
	}
	if err != nil {
		return map[bool]string{true: "server: ", false: "query: "}[registry.ServerFault(err)] + err.Error()
	}
	var text string
	for _, n := range list.Nodes {
		text += fmt.Sprint(netip.AddrPortFrom(n.Addr, n.Port), "*", n.Weight, " ")
		if n.Host != "" {
			text += fmt.Sprintf("(%s %d) ", n.Host, n.Priority)
		}
	}
	text += fmt.Sprint("of ", list.Instances)
	if list.Index != 0 {
		text += fmt.Sprint(" at ", list.Index)
	}
	if list.Skipped != nil {
		text += "; " + list.Skipped.Error()
	}
	return text
}

func expect(t *testing.T, got, want string) {
	t.Helper()
	if prefix, open := strings.CutSuffix(want, "..."); got != want && (!open || !strings.HasPrefix(got, prefix)) {
		t.Errorf("\n got %.300s\nwant %s", got, want)
	}
}

func TestFetch_Responses(t *testing.T) {
	// The response of Consul 1.7.3 for instances that pass, have the node's address, warn, fail, and have IPv6.
	recorded, err := os.ReadFile("testdata/consul.json")
	if err != nil {
		t.Fatal(err)
	}
	const consul, eureka, nacos = discovery.Consul, discovery.Eureka, discovery.Nacos
	service := func(fields ...string) string {
		return `[{"Service": {` + strings.Join(fields, `}}, {"Service": {`) + `}}]`
	}
	application := func(instances string) string { return `{"application": {"name": "A", "instance": ` + instances + `}}` }
	const (
		good  = `"Address": "127.0.0.1", "Port": 80`
		up    = `"status": "UP", "ipAddr": "127.0.0.1", `
		ports = `"port": {"$": 80, "@enabled": "true"}, "securePort": {"$": 443, "@enabled": "true"}`
	)
	for _, c := range []struct {
		name       string
		q          discovery.Query
		body, want string
	}{
		{"recorded", discovery.Query{Type: consul}, string(recorded), "127.0.0.1:8002*1 127.0.0.2:8001*5 [::1]:8005*1 of 5 at 42"},
		{"an empty list has no index", discovery.Query{Type: consul}, "[]", "of 0"},
		{"only unhealthy", discovery.Query{Type: consul}, `[{"Service": {"Address": "?"}, "Checks": [{"Status": "critical"}]}]`, "of 1 at 42"},
		{"duplicates", discovery.Query{Type: consul}, service(good, `"Address": "::ffff:127.0.0.1", "Port": 80, "Weights": {"Passing": 3}`), "127.0.0.1:80*3 of 2 at 42"},
		{"a name is polled", discovery.Query{Type: consul}, service(`"Address": "localhost"`), "127.0.0.1:0*1 (localhost 0) of 1"},
		{
			"invalid entries", discovery.Query{Type: consul},
			service(`"Port": "`+secret+`"`, good, `"Address": "0.0.0.0"`, `"Address": "::ffff:0.0.0.0"`, `"Address": "224.0.0.1"`, `"Address": "::1%lo"`, `"Address": "1.2.3"`,
				`"Address": "a:80"`, `"Address": "a b"`, ``, `"Address": "::1", "Port": 65536`, `"Address": "::1", "Weights": {"Passing": -1}`),
			"127.0.0.1:80*1 of 12 at 42; skipped 11 of 12 entries: a field has the wrong type",
		},
		{"no valid entry", discovery.Query{Type: consul}, `[null, 1, {}]`, "query: skipped 3 of 3 entries: an entry has no Service"},
		{"as many as allowed", discovery.Query{Type: consul}, "[" + strings.Repeat("{},", 4999) + service(good)[1:], "127.0.0.1:80*1 of 5000..."},
		{"too many", discovery.Query{Type: consul}, "[" + strings.Repeat("{},", 5000) + "{}]", "query: the service has more than 5000 nodes"},
		{"too large", discovery.Query{Type: consul}, "[]" + strings.Repeat(" ", 16<<20), "query: the response has more than 16 MiB"},

		{"the plain port", discovery.Query{Type: eureka}, application(`[{` + up + ports + `, "metadata": {"weight": "7"}}]`), "127.0.0.1:80*7 of 1"},
		{"the secure port", discovery.Query{Type: eureka, SecurePort: true}, application(`[{` + up + ports + `}]`), "127.0.0.1:443*100 of 1"},
		{
			"the other port, and no array", discovery.Query{Type: eureka},
			application(`{` + up + `"port": {"$": "80", "@enabled": "false"}, "securePort": {"$": "443", "@enabled": true}, "metadata": {"@class": "java.util.Collections$EmptyMap"}}`),
			"127.0.0.1:443*100 of 1",
		},
		{
			"not up", discovery.Query{Type: eureka},
			application(`[{"status": "STARTING"}, {"status": "OUT_OF_SERVICE", "overriddenstatus": "UP"}, {` + up + ports + `, "metadata": {"weight": "0"}}]`), "of 3",
		},
		{
			"invalid instances", discovery.Query{Type: eureka},
			application(`[{` + up + `"port": {}}, {}, {` + up + ports + `, "metadata": {"weight": "NaN"}}, {` + up + ports + `, "overriddenStatus": "OUT_OF_SERVICE"}]`),
			"127.0.0.1:80*100 of 4; skipped 3 of 4 entries: an entry has no enabled port",
		},

		{
			"fractions", discovery.Query{Type: nacos},
			`{"hosts": [{"ip": "[::1]", "port": 1, "weight": 0.07, "healthy": true}, {"ip": "::1", "port": 2, "weight": 0.011, "healthy": true}, {"ip": "::1", "port": 3}]}`,
			"[::1]:1*7 [::1]:2*2 of 3; skipped 1 of 3...",
		},
		{
			"Nacos's largest weight", discovery.Query{Type: nacos},
			`{"hosts": [{"ip": "::1", "port": 1, "weight": 10000, "healthy": true}, {"ip": "::1", "port": 2, "weight": 1, "healthy": true}]}`, "[::1]:1*800000 [::1]:2*80 of 2",
		},
		{
			"the port for gRPC", discovery.Query{Type: nacos, GRPCPort: true},
			`{"hosts": [{"ip": "::1", "port": 1, "weight": 1, "healthy": true, "metadata": {"gRPC_port": "9"}}, {"ip": "::1", "port": 2, "weight": 1, "healthy": true},
			{"ip": "::1", "port": 3, "weight": 1, "healthy": true, "metadata": {"gRPC_port": "x"}}]}`, "[::1]:2*100 [::1]:9*100 of 3; skipped 1 of 3 entries: a port...",
		},
		{"disabled", discovery.Query{Type: nacos}, `{"hosts": [{"ip": "::1", "port": 1, "weight": 1, "healthy": true, "enabled": false}]}`, "of 1"},
		{"an error code", discovery.Query{Type: nacos}, `{"code": 30000, "message": "` + secret + `", "data": []}`, "query: error code 30000"},
	} {
		t.Run(c.name, func(t *testing.T) {
			c.q.Service = secret
			expect(t, fetch(t, load(t, c.q.Type, at(c.q.Type, serve(t, respond(http.StatusOK, c.body)))), c.q), c.want)
		})
	}
}

func TestFetch_Failures(t *testing.T) {
	raw := func(text string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			conn, _, _ := http.NewResponseController(w).Hijack()
			defer conn.Close()
			fmt.Fprint(conn, text)
		}
	}
	const otherAPI = "server: the response is not that of this registry's API..."
	for _, registryType := range []string{discovery.Consul, discovery.Eureka, discovery.Nacos} {
		q := discovery.Query{Type: registryType, Service: secret}
		for _, c := range []struct {
			handler http.HandlerFunc
			want    string
		}{
			{respond(http.StatusOK, "<html>"+secret), otherAPI},
			{respond(http.StatusOK, "null"), otherAPI},
			{respond(http.StatusOK, "{}"), otherAPI},
			{respond(http.StatusOK, ""), otherAPI},
			{respond(http.StatusOK, "[{}"), otherAPI},
			{respond(http.StatusOK, `{"hosts": null, "application": {}}`), otherAPI},
			{respond(http.StatusFound, secret), "server: status 302 Found"},
			{respond(http.StatusBadRequest, secret), "query: status 400 Bad Request"},
			{respond(http.StatusUnauthorized, secret), "query: status 401..."},
			{respond(http.StatusForbidden, secret), "query: status 403..."},
			{respond(http.StatusInternalServerError, secret), "server: status 500..."},
			{raw(secret + "\r\n\r\n"), "server: the server does not speak..."},
			{raw("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n[]"), "server: the server closed the connection"},
		} {
			expect(t, fetch(t, load(t, registryType, at(registryType, serve(t, c.handler))), q), c.want)
		}
		want := map[bool]string{true: "of 0", false: "server: status 404 Not Found"}[registryType == discovery.Eureka]
		expect(t, fetch(t, load(t, registryType, at(registryType, serve(t, http.NotFound))), q), want)
	}
}

func TestFetch_NamesStayText(t *testing.T) {
	const name = "a b?c#d%2Fe&f=;"
	for _, c := range []struct{ registryType, path, fields, service, want string }{
		{discovery.Consul, "", "", name, "/v1/health/service/a%20b%3Fc%23d%252Fe&f=%3B?stale"},
		{discovery.Eureka, "", "", name, "/eureka/apps/a%20b%3Fc%23d%252Fe&f=%3B"},
		{discovery.Eureka, "/eureka/v2/", "", "delta", "/eureka/v2/apps/DELTA"},
		{discovery.Eureka, "", ", prefix: /", "a", "/apps/a"},
		{discovery.Nacos, "", ", prefix: /v1", name, "/v1/ns/instance/list?serviceName=a+b%3Fc%23d%252Fe%26f%3D%3B"},
		{discovery.Consul, "", "", "../kv", ""},
	} {
		got := make(chan string, 2)
		url := serve(t, func(_ http.ResponseWriter, r *http.Request) { got <- r.RequestURI })
		fetch(t, load(t, c.registryType, at(c.registryType, url+c.path)+c.fields), discovery.Query{Type: c.registryType, Service: c.service})
		got <- ""
		expect(t, <-got, c.want)
	}
}

func TestFetch_VerifiesCertificates(t *testing.T) {
	server := httptest.NewUnstartedServer(respond(http.StatusOK, "[]"))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	ca := write(t, filepath.Join(t.TempDir(), "ca.pem"), string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	for fields, want := range map[string]string{"": "server: x509: ...", ", ca_file: '" + ca + "'": "of 0", ", ssl_verify: false": "of 0"} {
		expect(t, fetch(t, load(t, discovery.Consul, at(discovery.Consul, server.URL)+fields), discovery.Query{Type: discovery.Consul, Service: "a"}), want)
	}
}

func TestConsul_WaitsBeyondTheTimeout(t *testing.T) {
	q := discovery.Query{Type: discovery.Consul, Service: "a"}
	url := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.RawQuery != "stale&index=7&wait=60s" && r.URL.RawQuery != "stale&index=8&wait=5s" {
			<-r.Context().Done()
		} else if sleep.For(r.Context(), 100*time.Millisecond) {
			respond(http.StatusOK, `[{"Service": {"Address": "::1"}}]`)(w, r)
		}
	})
	r := load(t, q.Type, at(q.Type, url)+", timeout: {connect: 50, read: 1}")
	expect(t, fetch(t, r, q), "server: timeout")
	for _, wait := range []registry.Options{{Index: 7}, {Index: 7, Limit: time.Hour}, {Index: 8, Limit: 5 * time.Second}} {
		if list, err := r.Fetch(t.Context(), 0, q, wait); err != nil || list.Index != 42 {
			t.Errorf("%v: got %v, %v", wait, list, err)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := r.Fetch(ctx, 0, q, registry.Options{Index: 7}); !errors.Is(err, context.Canceled) || registry.ServerFault(err) {
		t.Errorf("when canceled: %v", err)
	}
	url = serve(t, respond(http.StatusOK, `[{"Service": {"Address": "::1"}}]`))
	expect(t, fetch(t, load(t, q.Type, at(q.Type, url)+", keepalive: false"), q), "[::1]:0*1 of 1")
}

// consulWithTokenFile returns a registry whose server accepts one token, and the path of its token_file.
func consulWithTokenFile(t *testing.T) (*registry.Registry, string) {
	url := serve(t, func(w http.ResponseWriter, r *http.Request) {
		respond(map[bool]int{true: http.StatusOK, false: http.StatusForbidden}[r.Header.Get("X-Consul-Token") == secret], "[]")(w, r)
	})
	dir := t.TempDir()
	set, warnings := loadFile(t, write(t, filepath.Join(dir, "r.yaml"), "discovery: {consul: {token_file: token, "+at(discovery.Consul, url)+"}}"))
	if len(warnings) != 1 || !strings.Contains(warnings[0], "token_file is unusable") {
		t.Errorf("without the file, the warnings are %q", warnings)
	}
	return set.Registry(discovery.Consul), filepath.Join(dir, "token")
}

func TestConsul_ReadsTheTokenForEachRequest(t *testing.T) {
	r, path := consulWithTokenFile(t)
	q := discovery.Query{Type: discovery.Consul, Service: "a"}
	expect(t, fetch(t, r, q), "query: token_file: open ...")
	for text, want := range map[string]string{"old": "query: status 403...", secret + "\r\n": "of 0", "\n": "query: token_file: ...", secret + "\nb": "query: token_file: ..."} {
		write(t, path, text)
		expect(t, fetch(t, r, q), want)
	}
}

func TestEureka_SendsTheURLsUser(t *testing.T) {
	url := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if user, given, _ := r.BasicAuth(); user == "ann" && given == password {
			w.WriteHeader(http.StatusNotFound)
		}
	})
	expect(t, fetch(t, load(t, discovery.Eureka, at(discovery.Eureka, withUser(url))), discovery.Query{Type: discovery.Eureka, Service: "a"}), "of 0")
}

func TestFetch_AsksTheGivenServer(t *testing.T) {
	dead, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r := load(t, discovery.Consul, "servers: ['http://"+dead.Addr().String()+"', '"+serve(t, respond(http.StatusOK, "[]"))+"']")
	q := discovery.Query{Type: discovery.Consul, Service: "a"}
	if _, err := r.Fetch(t.Context(), 1, q, registry.Options{}); errors.Join(err, dead.Close()) != nil {
		t.Fatal(err)
	}
	expect(t, fetch(t, r, q), "server: connection refused")
}

func TestNacos_LogsInOnceForEachToken(t *testing.T) {
	for _, v3 := range []bool{false, true} {
		nacos := &testregistry.Nacos{V3: v3, User: "ann", Password: password}
		nacos.Set(testregistry.Service{Name: "a"}, testregistry.Instance{IP: "::1", Port: 1, Weight: 1}, testregistry.Instance{IP: "::1", Port: 2},
			testregistry.Instance{IP: "::1", Port: 3, Weight: 1, Unhealthy: true}, testregistry.Instance{IP: "::1", Port: 4, Weight: 1, Disabled: true})
		nacos.Set(testregistry.Service{Namespace: "n", Group: "g", Name: "a"}, testregistry.Instance{IP: "::1", Port: 5, Weight: 2.5})
		url := serve(t, nacos.ServeHTTP)
		r, q := load(t, discovery.Nacos, at(discovery.Nacos, withUser(url))), discovery.Query{Type: discovery.Nacos, Service: "a"}
		for logins := 1; logins <= 2; logins++ {
			var queries sync.WaitGroup
			for range registry.MaxPolls {
				queries.Go(func() { expect(t, fetch(t, r, q), "[::1]:1*100 of 3") })
			}
			queries.Wait()
			if nacos.Logins() != logins {
				t.Errorf("%d logins, want %d", nacos.Logins(), logins)
			}
			nacos.ExpireTokens()
		}
		expect(t, fetch(t, r, discovery.Query{Type: q.Type, Service: "a", Namespace: "n", Group: "g"}), "[::1]:5*250 of 1")
		expect(t, fetch(t, r, discovery.Query{Type: q.Type, Service: "a", Namespace: "n"}), "of 0")
		expect(t, fetch(t, load(t, q.Type, at(q.Type, url)), q), "query: status 403...")
		expect(t, fetch(t, r, discovery.Query{Type: q.Type, Service: "g@@a", Namespace: "n"}), "[::1]:5*250 of 1")
	}
}

func TestNacos_ListsOtherClustersOnlyByV1(t *testing.T) {
	for v3, want := range map[bool]string{false: "[::1]:1*100 [::1]:2*100 of 2", true: "[::1]:1*100 of 1"} {
		nacos := &testregistry.Nacos{V3: v3}
		nacos.Set(testregistry.Service{Name: "a"}, testregistry.Instance{IP: "::1", Port: 1, Weight: 1}, testregistry.Instance{IP: "::1", Port: 2, Weight: 1, Cluster: "east"})
		expect(t, fetch(t, load(t, discovery.Nacos, at(discovery.Nacos, serve(t, nacos.ServeHTTP))), discovery.Query{Type: discovery.Nacos, Service: "a"}), want)
	}
}

func TestConsul_ReadsTheHeaders(t *testing.T) {
	const listed = "[::1]:0*1 of 1 at 42"
	const stale = "server: the server has no leader..."
	q := discovery.Query{Type: discovery.Consul, Service: "a"}
	withHeaders := func(body string, header ...string) *registry.Registry {
		return load(t, q.Type, at(q.Type, serve(t, func(w http.ResponseWriter, r *http.Request) {
			for pair := range slices.Chunk(header, 2) {
				w.Header().Set(pair[0], pair[1])
			}
			respond(http.StatusOK, body)(w, r)
		})))
	}
	for _, c := range []struct{ leader, contact, want string }{
		{"true", "99000", listed},
		{"false", "4000", listed}, // an election
		{"false", "", listed},
		{"false", "6000", stale},
		{"false", "9223372036854", stale}, // it has never had one
		{"false", "99999999999999999999", stale},
	} {
		expect(t, fetch(t, withHeaders(`[{"Service": {"Address": "::1"}}]`, "X-Consul-KnownLeader", c.leader, "X-Consul-LastContact", c.contact), q), c.want)
	}
	for value, want := range map[string]bool{"true": true, "false": false, "": false} {
		list, err := withHeaders("[]", "X-Consul-Results-Filtered-By-ACLs", value).Fetch(t.Context(), 0, q, registry.Options{})
		if err != nil || list.Filtered != want || list.Version != 42 {
			t.Errorf("with %q: %+v, %v", value, list, err)
		}
	}
}

func TestConsul_LooksAtFewServicesForInstances(t *testing.T) {
	consul := testregistry.NewConsul()
	consul.Grant(secret, testregistry.Rights{Services: []string{""}})
	for i := range 1000 {
		consul.Set(fmt.Sprint("s", i), testregistry.ConsulInstance{NodeAddress: "127.0.0.1"})
	}
	var requests atomic.Int32
	r := load(t, discovery.Consul, "token: "+secret+", "+at(discovery.Consul, serve(t, func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		consul.ServeHTTP(w, r)
	})))
	if sees, err := r.SeesInstances(t.Context(), 0); sees || err != nil || requests.Swap(0) != 5 {
		t.Errorf("without rights to nodes: %t, %v", sees, err)
	}
	consul.Grant(secret, testregistry.Rights{Nodes: true, Services: []string{""}})
	if sees, err := r.SeesInstances(t.Context(), 0); !sees || err != nil || requests.Load() != 1 {
		t.Errorf("with all rights: %t, %v, in %d requests", sees, err, requests.Load())
	}
}
