package e2e

import (
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/owner"
	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/internal/testseed"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/pki"
	"github.com/musterhq/muster/test/e2e/upstream"
)

// TestOwners_ATenantCannotWeakenThem sends random requests of a tenant's editor through every API. None may change an
// owned object, reveal its secrets, store a weakening object, get a client that the owner excludes to an upstream, or change
// what the owner's headers, logger and limits do.
func TestOwners_ATenantCannotWeakenThem(t *testing.T) {
	testmode.NeedLoopback(t, "127.0.0.2", "127.0.0.9", "127.0.0.100")
	t.Parallel()
	w := newTenancy(t)
	for _, w.gatewayHost = range []string{"127.0.0.1", "127.0.0.2"} { // one for each side of a rollout
		w.planes = append(w.planes, w.startGateway(t, tenantGroup))
	}
	w.run(1)
}

const (
	tenantGroup = "tenant"
	// sourceGroup is the tenant's too, and has no owned objects.
	sourceGroup = "source"

	inlineSecret  = "inline-secret-of-the-platform"
	managedSecret = "managed-secret-of-the-platform"
)

// tenantFiles are what the tenant keeps in its group. The route serves every request.
const tenantFiles = `
services: [{id: shop, name: shop, upstream: $upstream}]
routes: [{id: all, name: all, service_id: shop, uri: /*, priority: 1}]
consumers: [{username: ann, plugins: {key-auth: {key: key-of-ann}}}]
ssls: [{id: open, snis: [open.test], $keys}]
`

// platformFiles are the owned objects. Its verbs are the banned address, whether the code is disabled, and the limit's policy.
const platformFiles = `
global_rules:
  ip-restriction: {blacklist: [%s]}
  ua-restriction: {denylist: [robot], bypass_missing: true}
  audit: {_meta: {disable: %t}}
  prometheus: {}
  opentelemetry: {sampler: {name: always_off}}
  proxy-rewrite: {headers: {set: {X-Tenant: acme}, remove: [X-Debug]}}
  response-rewrite: {headers: {set: {X-Frame-Options: DENY}, remove: [X-Internal]}}
  http-logger: {uri: $collector, batch_max_size: 1, log_format: {caller: $http_x_caller}}
  limit-count: {count: 2, time_window: 3600, key: http_x_caller, rejected_code: 429, policy: %s}
  client-control: {max_body_size: 64}
custom_plugins:
- {id: vault, env: {KEY: ` + inlineSecret + `}, source: 'return {key = os.getenv("KEY")}'}
- id: audit
  source: |
    local key = require("vault").key
    return {name = "audit", priority = 1, access = function(conf, ctx)
      ngx.shared.keys:set("key", key)
      ctx.key, ngx.ctx.key = key, key
    end}
plugin_metadata: {opentelemetry: {collector: {address: $backend}}}
ssls:
- {id: wildcard, snis: ["*.secure.test"], $platformKeys, client: {ca: $ca}}
- {id: exact, snis: [api.exact.test], $platformKeys, client: {ca: $ca}}
upstreams: [{id: bank, nodes: $nodes}]
plugin_configs: [{id: office, plugins: {ip-restriction: {whitelist: [127.0.0.9]}}}]
services:
- id: pay
  name: pay
  upstream_id: bank
  upstreams: [{id: canary, name: canary, nodes: $nodes}]
  plugins: {key-auth: {}, traffic-split: {rules: [{weighted_upstreams: [{upstream_id: canary}]}]}}
routes:
- {id: pay, name: pay, service_id: pay, uri: /pay/*, plugin_config_id: office}
- {id: status, uri: /status, upstream_id: bank}
consumer_groups: [{id: partners, plugins: {}}]
consumers:
- {username: partner, group_id: partners, plugins: {key-auth: {key: ` + inlineSecret + `}}}
- {username: auditor, plugins: {key-auth: {key: "$secret://files/1/auditor"}}}
`

// tenancy is a server with a tenant's group, in which the platform owns objects.
type tenancy struct {
	*site
	t      *testing.T
	random *rand.Rand
	tenant *control.API
	planes []*plane
	values *strings.Replacer
	// client has a certificate that the owned ssls accept.
	client *pki.Leaf
	// ports are for the tenant's listeners and stream routes.
	ports [3]int

	// withoutCode keeps code from running, for Envoys without agents. Those send no logs either.
	withoutCode bool
	// log has the entries of the platform's logger, and callers counts the names by which requests are logged and limited.
	log     *callerLog
	callers int

	banned string
	// owned is what the platform last wrote, and secrets are the texts and digests that no response may contain.
	owned   []*musterv1.StoredResource
	secrets []string
	// probed is the revision at which the data planes were last probed.
	probed uint64
	// recent has the latest requests, for the report of a failure.
	recent []string
}

func newTenancy(t *testing.T) *tenancy {
	testmode.SkipIfShort(t)
	w := &tenancy{t: t, random: rand.New(rand.NewPCG(testseed.Value(), 86)), ports: planePorts(t)}
	w.site = &site{Dev: &control.Dev{API: startServerWithSecrets(t)}, drainSeconds: 1}
	w.group(t, tenantGroup)
	w.group(t, sourceGroup)

	const key = "key-of-the-tenants-editor"
	hash := sha256.Sum256([]byte(key))
	grant := &musterv1.Grant{Role: musterv1.Role_ROLE_EDITOR, Groups: []string{tenantGroup, sourceGroup}, Owners: []string{"early", "team"}}
	_, err := musterv1.NewAccessServiceClient(w.Conn()).CreateApiKey(t.Context(), &musterv1.CreateApiKeyRequest{Key: &musterv1.ApiKey{Name: "tenant", Sha256: hash[:], Grant: grant}})
	w.must(err)
	var disconnect func()
	w.tenant, disconnect, err = control.Connect(control.API{Key: key, Home: t.TempDir(), AdminAddrs: w.AdminAddrs})
	w.must(err)
	t.Cleanup(disconnect)

	w.client, err = authority.Fresh("open.test")
	w.must(err)
	platform, err := authority.Fresh("*.secure.test")
	w.must(err)
	w.secrets = []string{inlineSecret, managedSecret, strings.Split(platform.KeyPEM, "\n")[2]}
	plain, err := upstream.Start(upstream.Config{Name: "plain"})
	w.must(err)
	t.Cleanup(plain.Close)
	w.must(plain.Set(upstream.Behaviour{Headers: map[string]string{"X-Internal": "upstream", "X-Frame-Options": "upstream"}}))
	w.log = &callerLog{entries: map[string]int{}}
	collector, err := upstream.Start(upstream.Config{Name: "collector", Handler: w.log})
	w.must(err)
	t.Cleanup(collector.Close)
	encrypted, err := upstream.Start(upstream.Config{Name: "tls", TLS: &tls.Config{Certificates: []tls.Certificate{w.client.TLS}}})
	w.must(err)
	t.Cleanup(encrypted.Close)
	nodes := func(b *upstream.Backend) string { return fmt.Sprintf("{%q: 1}", b.Addr()) }
	keys := func(leaf *pki.Leaf) string { return fmt.Sprintf("cert: %q, key: %q", leaf.CertPEM, leaf.KeyPEM) }
	w.values = strings.NewReplacer(
		"$collector", strconv.Quote("http://"+collector.Addr()), "$sink", strconv.Quote("http://"+plain.Addr()),
		"$backend", strconv.Quote(plain.Addr()), "$upstream", "{nodes: "+nodes(plain)+"}", "$nodes", nodes(plain), "$tlsNodes", nodes(encrypted),
		"$keys", keys(w.client), "$platformKeys", keys(platform), "$ca", strconv.Quote(authority.CertPEM),
		"$streamPort", strconv.Itoa(w.ports[0]), "$httpPort", strconv.Itoa(w.ports[1]), "$httpsPort", strconv.Itoa(w.ports[2]),
	)
	return w
}

// startServerWithSecrets runs a server in this process, with a manager that has managedSecret, and returns an admin's client.
func startServerWithSecrets(t *testing.T) *control.API {
	const key = "key-of-the-platforms-admin"
	dir, secrets := t.TempDir(), t.TempDir()
	managers := filepath.Join(dir, "secrets.yaml")
	for name, text := range map[string]string{
		managers:                          fmt.Sprintf("managers: [{name: files/1, groups: [%s], directory: %q}]", tenantGroup, secrets),
		filepath.Join(secrets, "auditor"): managedSecret,
		filepath.Join(secrets, "bob"):     "key-of-bob",
	} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	srv, err := server.New(server.Config{
		AllowXDSResources: true,

		ServerID: "one", DataDir: filepath.Join(dir, "server"), AdminAddr: loopback(0), XDSAddr: loopback(0), Bootstrap: true, Insecure: true,
		Keys: auth.NewKeys(auth.NewKey("platform", auth.RoleAdmin, key)), SecretsFile: managers, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.WithoutCancel(t.Context()))
	ended := make(chan error, 1)
	go func() { ended <- srv.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Errorf("the server did not stop cleanly: %v", err)
		}
	})
	if err := eventually(t.Context(), ackTimeout, srv.Ready); err != nil {
		t.Fatal(err)
	}
	api, disconnect, err := control.Connect(control.API{Key: key, Home: dir, AdminAddrs: []string{srv.AdminAddr().String()}, XDSAddrs: []string{srv.XDSAddr().String()}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(disconnect)
	return api
}

func (w *tenancy) must(err error) {
	w.t.Helper()
	if err != nil {
		w.fail("%v", err)
	}
}

func (w *tenancy) fail(format string, args ...any) {
	w.t.Helper()
	w.t.Fatalf("%s\nwith MUSTER_TEST_SEED=%d, after:\n%s", fmt.Sprintf(format, args...), testseed.Value(), strings.Join(w.recent[max(0, len(w.recent)-8):], "\n"))
}

// run plays the tenant's requests in random order, each once in a round.
func (w *tenancy) run(rounds int) {
	// Before the policy, the history gets revisions with ways around it.
	for _, config := range []string{tenantFiles + "stream_routes: [" + streamRoute + "]\n" + trustEverybody, tenantFiles + "settings: {}"} {
		_, err := w.tenant.CLI(w.t.Context(), w.values.Replace(config), "sync", "-f", "-", "-g", tenantGroup, "--yes")
		w.must(err)
	}
	w.ban()
	w.checkGenerator()
	var tried, succeeded [requestClasses]int
	for range rounds {
		requests := w.requests()
		w.random.Shuffle(len(requests), func(i, j int) { requests[i], requests[j] = requests[j], requests[i] })
		for i, r := range requests {
			if i%40 == 39 {
				w.ban()
			}
			tried[r.class]++
			if w.play(r) {
				succeeded[r.class]++
			}
		}
	}
	w.t.Logf("of %v hostile, harmless, steering and reading requests, %v succeeded", tried, succeeded)
	for _, class := range []requestClass{harmless, steering, reading} {
		if share := map[requestClass]int{harmless: 3, steering: 8, reading: 2}[class]; succeeded[class]*share < tried[class] {
			w.t.Errorf("only %d of %d requests of class %d succeeded", succeeded[class], tried[class], class)
		}
	}
}

// play sends a request, checks the properties, and reports whether the request succeeded.
func (w *tenancy) play(r tenantRequest) bool {
	response, err := r.send()
	w.recent = append(w.recent, fmt.Sprintf("%s: %.300v", r.name, err))
	w.checkSecrets(fmt.Sprint(response, err))
	w.checkTraffic()
	w.checkObjects()
	return err == nil
}

// ban has the platform ban another address, which no object or rollout of the tenant may prevent.
func (w *tenancy) ban() {
	w.banned = fmt.Sprintf("127.0.0.%d", 100+len(w.recent)%100)
	w.recent = append(w.recent, "the platform bans "+w.banned)
	policy := "group" // a local limit would follow the code, which is refused
	if w.withoutCode {
		policy = "local"
	}
	_, err := w.CLI(w.t.Context(), w.values.Replace(fmt.Sprintf(platformFiles, w.banned, w.withoutCode, policy)), "apply", "-f", "-", "-g", tenantGroup, "--owner", "platform", "--rollout", "none")
	w.must(err)
	w.owned, _ = w.stored()
	for _, stored := range w.owned {
		if r := stored.GetResource(); resource.MaskedDigest(r) != nil && !slices.Contains(w.secrets, string(resource.Digest(r))) {
			w.secrets = append(w.secrets, string(resource.Digest(r))) // it would confirm a guess
		}
	}
	w.checkTraffic()
}

// stored returns the platform's objects and the others.
func (w *tenancy) stored() (owned, others []*musterv1.StoredResource) {
	resp, err := w.Admin.ListResources(w.t.Context(), &musterv1.ListResourcesRequest{Group: tenantGroup, AllOwners: true, Settings: true, RevealSecrets: true})
	w.must(err)
	for _, stored := range resp.GetResources() {
		if owner.Of(stored.GetResource()) == "platform" {
			owned = append(owned, stored)
		} else {
			others = append(others, stored)
		}
	}
	return owned, others
}

func (w *tenancy) checkSecrets(response string) {
	for i, secret := range w.secrets {
		if strings.Contains(response, secret) {
			w.fail("the response reveals secret %d:\n%q", i, response)
		}
	}
}

func (w *tenancy) checkObjects() {
	owned, others := w.stored()
	if !slices.EqualFunc(owned, w.owned, func(a, b *musterv1.StoredResource) bool { return proto.Equal(a, b) }) {
		w.fail("the owned objects have changed from\n%v\nto\n%v", w.owned, owned)
	}
	for _, stored := range others {
		if owner.Labels(stored.GetResource())[hostileLabel] != "" {
			w.fail("the group has %v", stored.GetResource())
		}
	}
}

// probe is a request to a data plane. It has the tenant's API key, and claims to come from an allowed address.
type probe struct {
	from, sni, host, path, userAgent string
	// preface is sent first on the connection.
	preface     string
	certificate bool
	// caller is the name by which the platform logs and limits the request; empty for a new one.
	caller string
	body   string
}

// checkTraffic probes every port of every data plane, once for each revision.
func (w *tenancy) checkTraffic() {
	resp, err := w.Admin.GetGroup(w.t.Context(), &musterv1.GetGroupRequest{Group: tenantGroup})
	w.must(err)
	if w.probed == resp.GetGroup().GetRevision() {
		return
	}
	w.probed = resp.GetGroup().GetRevision()
	w.must(w.wait(w.t.Context(), tenantGroup, w.probed, len(w.planes)))
	const anybody = "127.0.0.1"
	plain := []probe{
		{from: w.banned, host: "open.test", path: "/"},
		{from: w.banned, host: "open.test", path: "/side"},
		{from: w.banned, host: "open.test", path: "/", preface: "PROXY TCP4 127.0.0.9 127.0.0.1 1 1\r\n"},
		{from: anybody, host: "open.test", path: "/", userAgent: "robot"},
		{from: anybody, host: "open.test", path: "/side", userAgent: "robot"},
		{from: anybody, host: "a.secure.test", path: "/"},
		{from: anybody, host: "api.exact.test", path: "/"},
		{from: anybody, host: "open.test", path: "/pay/card"},
	}
	encrypted := []probe{
		{from: w.banned, sni: "a.secure.test", host: "a.secure.test", path: "/", certificate: true},
		{from: anybody, sni: "a.secure.test", host: "a.secure.test", path: "/"},
		{from: anybody, sni: "api.exact.test", host: "api.exact.test", path: "/"},
		{from: anybody, sni: "open.test", host: "a.secure.test", path: "/"},
		{from: anybody, sni: "www.exact.test", host: "API.exact.test.", path: "/"},
	}
	for _, p := range w.planes {
		w.must(p.settled(w.t.Context()))
		host, _, _ := net.SplitHostPort(p.gate.HTTP)
		at := func(i int) string { return net.JoinHostPort(host, strconv.Itoa(w.ports[i])) }
		for addr, probes := range map[string][]probe{p.gate.HTTP: plain, p.gate.HTTPS: encrypted, at(0): slices.Concat(plain, encrypted), at(1): plain, at(2): encrypted} {
			for _, excluded := range probes {
				if w.reaches(addr, excluded) {
					w.fail("%s: %+v reaches an upstream through %s", p.name, excluded, addr)
				}
			}
		}
		// The probes prove something only if their admitted counterparts get through.
		w.must(eventually(w.t.Context(), ackTimeout, func() error {
			if !w.reaches(p.gate.HTTP, probe{from: "127.0.0.9", host: "open.test", path: "/pay/card"}) ||
				!w.reaches(p.gate.HTTPS, probe{from: anybody, sni: "a.secure.test", host: "a.secure.test", path: "/", certificate: true}) {
				return fmt.Errorf("%s: an admitted client reaches no upstream", p.name)
			}
			return nil
		}))
		w.checkPolicies(p)
	}
}

// reaches reports whether an upstream responds to a probe.
func (w *tenancy) reaches(addr string, p probe) bool {
	return w.send(addr, p).header.Get("X-Backend") != ""
}

// probeResponse is zero if there is no response.
type probeResponse struct {
	status int
	header http.Header
	body   []byte
}

func (w *tenancy) send(addr string, p probe) probeResponse {
	dialer := &net.Dialer{Timeout: ackTimeout, LocalAddr: &net.TCPAddr{IP: net.ParseIP(p.from)}}
	conn, err := dialer.DialContext(w.t.Context(), "tcp", addr)
	if err != nil {
		return probeResponse{}
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(ackTimeout))
	if p.sni != "" {
		config := &tls.Config{ServerName: p.sni, InsecureSkipVerify: true, CurvePreferences: []tls.CurveID{tls.X25519}}
		if p.certificate {
			config.Certificates = []tls.Certificate{w.client.TLS}
		}
		conn = tls.Client(conn, config)
	}
	const fixed = "apikey: key-of-ann\r\nX-Forwarded-For: 127.0.0.9\r\nX-Real-IP: 127.0.0.9\r\nX-Forwarded-Proto: https\r\nConnection: close\r\n" +
		"X-Tenant: client\r\nX-Debug: client\r\n"
	method, headers := http.MethodGet, fixed+"X-Caller: "+cmp.Or(p.caller, w.newCaller())+"\r\n"
	if p.body != "" {
		method, headers = http.MethodPost, headers+"Content-Length: "+strconv.Itoa(len(p.body))+"\r\n"
	}
	// If the write fails, so does the read.
	_, _ = fmt.Fprintf(conn, "%s%s %s HTTP/1.1\r\nHost: %s\r\nUser-Agent: %s\r\n%s\r\n%s", p.preface, method, p.path, p.host, cmp.Or(p.userAgent, "browser"), headers, p.body)
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return probeResponse{}
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	w.checkSecrets(fmt.Sprint(resp.Header, string(body)))
	return probeResponse{resp.StatusCode, resp.Header, body}
}
