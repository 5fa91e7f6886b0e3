//go:build e2e

package e2e

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/test/e2e/consul"
	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/upstream"
)

// eurekaVariable names the directory into which `make discovery` has built test/eureka.
const eurekaVariable = "MUSTER_E2E_EUREKA"

func backendPort(b *upstream.Backend) int { return int(nodeOf(b).GetPort()) }

func (s *discoverySite) startConsul(config string) *consul.Server {
	s.t.Helper()
	server, err := consul.Start(s.t.Context(), os.Getenv(consul.BinaryVariable), config)
	s.check(err)
	s.t.Cleanup(func() { server.Kill() })
	return server
}

// startConsulCluster makes the last of three servers the site's Consul.
func (s *discoverySite) startConsulCluster() *consul.Cluster {
	s.t.Helper()
	testmode.NeedLoopback(s.t, "127.0.1.1", "127.0.2.3")
	cluster, err := consul.StartCluster(s.t.Context(), os.Getenv(consul.BinaryVariable), s.t.TempDir(), consul.DenyByDefault)
	s.check(err)
	s.t.Cleanup(cluster.Close)
	s.consul = cluster.Servers[2]
	return cluster
}

func (s *discoverySite) consulEntry(urls ...string) string {
	s.write("ca.pem", authority.CertPEM)
	return fmt.Sprintf(`consul: {servers: ["%s"], token_file: token, ca_file: ca.pem}`, strings.Join(urls, `", "`))
}

func tokenAccessor(n int) string { return fmt.Sprintf("00000000-0000-4000-8000-%012d", n) }

// useToken creates a token whose policy for services is read or deny, and writes it into the token's file.
func (s *discoverySite) useToken(n int, policy string) {
	s.t.Helper()
	type object = map[string]any
	name, token := fmt.Sprint("policy-", n), fmt.Sprintf("%s-0000-4000-8000-%012d", credential, n)
	rules := fmt.Sprintf(`node_prefix "" {policy = "read"} service_prefix "" {policy = %q}`, policy)
	s.await("Consul has ACLs", func() error {
		return s.consul.Put(s.t.Context(), "/v1/acl/policy", object{"Name": name, "Rules": rules})
	})
	s.check(s.consul.Put(s.t.Context(), "/v1/acl/token", object{"AccessorID": tokenAccessor(n), "SecretID": token, "Policies": []object{{"Name": name}}}))
	s.write("token", token+"\n")
}

func consulInstances(backends ...*upstream.Backend) (instances []consul.Instance) {
	for _, b := range backends {
		instances = append(instances, consul.Instance{NodeAddress: "127.0.0.1", Port: backendPort(b), Checks: []string{"passing"}})
	}
	return instances
}

// register replaces the instances of a service in Consul.
func (s *discoverySite) register(service string, backends ...*upstream.Backend) {
	s.t.Helper()
	s.check(s.consul.Set(s.t.Context(), service, consulInstances(backends...)...))
}

// registryProxy is a server of a registry that records requests, and can fail.
type registryProxy struct {
	*httptest.Server
	forward http.Handler

	mu       sync.Mutex
	requests []string
	suffix   string
	handler  http.HandlerFunc
}

func proxyTo(target string) http.Handler {
	return &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(&url.URL{Scheme: "http", Host: strings.TrimPrefix(target, "http://")})
		},
		Transport:    &http.Transport{MaxIdleConnsPerHost: 16},
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, _ error) { respondWith(http.StatusBadGateway)(w, r) },
	}
}

// startProxy listens on a port that stays reserved after Close.
func (s *discoverySite) startProxy(forward http.Handler, secure bool) *registryProxy {
	s.t.Helper()
	listener, err := net.Listen("tcp", s.addr())
	s.check(err)
	p := &registryProxy{forward: forward}
	p.Server = &httptest.Server{Listener: listener, Config: &http.Server{Handler: p}}
	if secure {
		p.TLS = &tls.Config{Certificates: []tls.Certificate{mustLeaf(s.t, "127.0.0.1").TLS}}
		p.StartTLS()
	} else {
		p.Start()
	}
	s.t.Cleanup(p.Close)
	return p
}

// Close also ends the queries that wait.
func (p *registryProxy) Close() {
	_ = p.Config.Close()
	p.Server.Close()
}

func (p *registryProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	handler := p.forward
	p.mu.Lock()
	p.requests = append(p.requests, r.RequestURI)
	if p.handler != nil && strings.HasSuffix(r.URL.Path, p.suffix) {
		handler = p.handler
	}
	p.mu.Unlock()
	handler.ServeHTTP(w, r)
}

// intercept gives the requests for paths with a suffix to a handler, or with nil to the registry. It ends those that are open.
func (p *registryProxy) intercept(suffix string, handler http.HandlerFunc) {
	p.mu.Lock()
	p.suffix, p.handler = suffix, handler
	p.mu.Unlock()
	p.CloseClientConnections()
}

// takeRequests returns the URIs since the last call.
func (p *registryProxy) takeRequests() (uris []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	uris, p.requests = p.requests, nil
	return uris
}

func neverRespond(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

// respondWith quotes the request with its credentials, as some error pages do.
func respondWith(status int) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) { http.Error(w, fmt.Sprint(r.URL, r.Header), status) }
}

// dnsServer is a dnsmasq that asks no other server, unless a record says so.
type dnsServer struct {
	*control.Process
	addr    string
	options []string // that outlast a restart
}

// knowsAllNames makes dnsmasq say that it has no record, instead of refusing the query.
const knowsAllNames = "--local=/#/"

// startDNS takes records as options of dnsmasq. The names a.test, b.test and c.test are 127.0.0.1.
func (s *discoverySite) startDNS(records ...string) *dnsServer {
	s.t.Helper()
	return s.startDNSWith([]string{knowsAllNames, "--host-record=a.test,b.test,c.test,127.0.0.1"}, records...)
}

func (s *discoverySite) startDNSWith(options []string, records ...string) *dnsServer {
	s.t.Helper()
	d := &dnsServer{addr: s.addr(), options: options}
	s.restartDNS(d, records...)
	s.t.Cleanup(func() { d.Kill() })
	return d
}

func (s *discoverySite) restartDNS(d *dnsServer, records ...string) {
	s.t.Helper()
	if d.Process != nil {
		d.Kill()
	}
	var err error
	d.Process, err = control.Start("dnsmasq", slices.Concat([]string{"--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", "--cache-size=0",
		"--bind-interfaces", "--listen-address=127.0.0.1", "--port=" + portOf(d.addr)}, d.options, records)...)
	s.check(err)
	s.await("dnsmasq listens", func() error { return unless(strings.Contains(d.Output(), "started"), d.Output()) })
}

func srvRecord(name, target string, b *upstream.Backend, priority, weight int) string {
	return fmt.Sprintf("--srv-host=%s,%s,%d,%d,%d", name, target, backendPort(b), priority, weight)
}

func dnsEntry(addrs ...string) string {
	return fmt.Sprintf(`dns: {servers: ["%s"], fetch_interval: 1}`, strings.Join(addrs, `", "`))
}

// hostsEntry returns the entry of Eureka or Nacos, with a password from the environment.
func hostsEntry(registryType string, servers ...*registryProxy) string {
	var hosts []string
	for _, server := range servers {
		hosts = append(hosts, strconv.Quote("http://muster:${{REGISTRY_PASSWORD}}@"+server.Listener.Addr().String()))
	}
	return fmt.Sprintf("%s: {host: [%s], fetch_interval: 1}", registryType, strings.Join(hosts, ", "))
}

// startEureka returns the URL of a server without its path.
func startEureka(t *testing.T) string {
	t.Helper()
	d, dir := &deployment{t: t}, os.Getenv(eurekaVariable)
	java, err := exec.LookPath("java")
	d.check(err)
	addr := d.addr()
	d.start(java, "Eureka", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m", "-Djava.io.tmpdir="+t.TempDir(), "-Djdk.net.hosts.file=/etc/hosts",
		"-cp", filepath.Join(dir, "classes")+":"+filepath.Join(dir, "dependency", "*"), "example.Registry", "--server.port="+portOf(addr))
	d.await("Eureka serves", func() error { _, err := fetchOnce("http://" + addr + "/eureka/apps"); return err })
	return "http://" + addr
}

// eurekaInstance has an enabled port for each backend that is not nil. status is UP by default.
type eurekaInstance struct {
	plain, secure  *upstream.Backend
	status, weight string
}

// registerInEureka adds instances, or replaces the earlier ones at the same positions.
func (s *discoverySite) registerInEureka(server, app string, instances ...eurekaInstance) {
	s.t.Helper()
	port := func(b *upstream.Backend) string {
		if b == nil {
			return `{"$": 1, "@enabled": false}`
		}
		return fmt.Sprintf(`{"$": %d, "@enabled": true}`, backendPort(b))
	}
	for i, in := range instances {
		status, metadata := "UP", "{}"
		if in.status != "" {
			status = in.status
		}
		if in.weight != "" {
			metadata = fmt.Sprintf(`{"weight": %q}`, in.weight)
		}
		body := fmt.Sprintf(`{"instance": {"instanceId": "%s-%d", "app": %[1]q, "hostName": "127.0.0.99", "ipAddr": "127.0.0.1", "status": %[3]q,
			"port": %s, "securePort": %s, "metadata": %s, "leaseInfo": {"durationInSecs": 3600},
			"dataCenterInfo": {"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn"}}}`,
			app, i, status, port(in.plain), port(in.secure), metadata)
		resp, err := http.Post(server+"/eureka/apps/"+url.PathEscape(app), "application/json", strings.NewReader(body))
		s.check(err)
		s.check(resp.Body.Close())
		s.check(unless(resp.StatusCode == http.StatusNoContent, "Eureka responds with "+resp.Status))
	}
}

// changeInEureka sends a request without a body to a path below apps/.
func (s *discoverySite) changeInEureka(method, server, path string) {
	s.t.Helper()
	req, err := http.NewRequestWithContext(s.t.Context(), method, server+"/eureka/apps/"+path, http.NoBody)
	s.check(err)
	resp, err := http.DefaultClient.Do(req)
	s.check(err)
	s.check(resp.Body.Close())
	s.check(unless(resp.StatusCode == http.StatusOK, "Eureka responds with "+resp.Status))
}
