//go:build e2e

package e2e

import (
	"crypto/tls"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/childproc"
	"github.com/musterhq/muster/test/e2e/internal/rawhttp"
	"github.com/musterhq/muster/test/e2e/pki"
	"github.com/musterhq/muster/test/e2e/ports"
)

// TestNginx_DataPlanesAgree makes the same exchanges through nginx, Envoy and the gateway, with a raw client and a
// raw node. A data plane must agree with nginx, or nginxDifferences gives the reason.
//
// With MUSTER_E2E_BUILT=PATH it judges another binary of muster, such as a release.
func TestNginx_DataPlanesAgree(t *testing.T) {
	t.Parallel()
	m := newNginxMatrix(t)
	lanes := slices.Concat(m.endingLanes(), m.byteLanes(), m.connectLanes(), m.distanceLanes())
	reload := m.reloadLane()
	proxies := m.startProxies()

	var mu sync.Mutex
	results := map[string]map[string]aspects{} // by cell and proxy
	run := func(lanes ...lane) {
		var all sync.WaitGroup
		defer all.Wait()
		for _, cells := range lanes {
			for _, p := range proxies {
				all.Go(func() {
					for _, c := range cells {
						got := c.run(p)
						mu.Lock()
						if results[c.name] == nil {
							results[c.name] = map[string]aspects{}
						}
						results[c.name][p.name] = got
						mu.Unlock()
					}
				})
			}
		}
	}
	run(lanes...)
	run(reload)
	judge(t, proxies[1:], results)
}

// cell is one exchange of the matrix.
type cell struct {
	name string
	run  func(*proxy) aspects // nil if the cell does not apply to the proxy
}

// lane is cells that run one after another, because one may end the connections to their node.
type lane []cell

// aspects is what a cell has observed, such as the client's response and the request at the node.
type aspects map[string]string

// hang is the value of an aspect that did not end within hangTimeout. The routes' timeouts are much longer.
const (
	hang        = "hang"
	hangTimeout = 20 * time.Second
)

// judge compares each data plane with nginx.
func judge(t *testing.T, planes []*proxy, results map[string]map[string]aspects) {
	known := nginxDifferences()
	for _, p := range planes {
		used := make([]bool, len(known))
		counts := map[string]int{}
		for _, name := range slices.Sorted(maps.Keys(results)) {
			want, got := results[name]["nginx"], results[name][p.name]
			if got == nil {
				continue
			}
			verdict := "agree"
			for _, aspect := range slices.Sorted(maps.Keys(want)) {
				line := fmt.Sprintf("%s %s %s: %s, nginx: %s", p.name, name, aspect, got[aspect], want[aspect])
				i := slices.IndexFunc(known, func(d nginxDifference) bool { return regexp.MustCompile("^" + d.pattern + "$").MatchString(line) })
				switch {
				case got[aspect] == hang || want[aspect] == hang:
					verdict = "hang"
					t.Error(line)
				case got[aspect] == want[aspect], got[aspect] == "": // another aspect says why this one is missing
				case i < 0:
					verdict = max(verdict, "differ") // the verdicts sort by severity
					t.Error(line)
				default:
					verdict, used[i] = max(verdict, "are listed"), true
				}
			}
			counts[verdict]++
		}
		t.Logf("%s: %d cells agree, %d are listed, %d differ, %d hang", p.name, counts["agree"], counts["are listed"], counts["differ"], counts["hang"])
		for i, d := range known {
			plane, _, _ := strings.Cut(d.pattern, " ")
			if !used[i] && !d.race && regexp.MustCompile("^"+plane+"$").MatchString(p.name) {
				t.Errorf("%s no longer differs in this; remove it from the list: %s", p.name, d.pattern)
			}
		}
	}
}

// proxy is nginx or a data plane.
type proxy struct {
	name        string
	http, https string
	log         string       // the file in which it explains failures
	reload      func() error // nil if it has no such command
}

// nginxMatrix collects the nodes and routes that the cells need, in the forms of muster and of nginx.
type nginxMatrix struct {
	t    *testing.T
	dir  string
	leaf *pki.Leaf
	tls  *tls.Config // of a node with leaf

	routes               []string // each is applied by itself, so that a release refuses only those that it lacks
	upstreams, locations strings.Builder
}

func newNginxMatrix(t *testing.T) *nginxMatrix {
	leaf, err := authority.Leaf("a.test")
	if err != nil {
		t.Fatal(err)
	}
	m := &nginxMatrix{t: t, dir: t.TempDir(), leaf: leaf, tls: &tls.Config{Certificates: []tls.Certificate{leaf.TLS}}}
	m.write("cert.pem", leaf.CertPEM)
	m.write("key.pem", leaf.KeyPEM)
	return m
}

func (m *nginxMatrix) write(name, text string) (path string) {
	path = filepath.Join(m.dir, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		m.t.Fatal(err)
	}
	return path
}

// nginxRoute is a route for the paths below /name/.
type nginxRoute struct {
	name   string
	scheme string // http, https, or grpc for HTTP/2 without TLS
	nodes  []string
	// options and upstream are further fields of muster's route and upstream, each followed by a comma. directives do
	// the same in nginx.
	options, upstream, directives string
}

func (m *nginxMatrix) route(r nginxRoute) {
	if r.scheme == "https" && !strings.Contains(r.upstream, "tls:") {
		r.upstream += " tls: {verify: false}," // as nginx
	}
	m.routes = append(m.routes, fmt.Sprintf(`{id: %s, uri: /%[1]s/*, %s upstream: {scheme: %s, nodes: {"%s": 1}, %s}}`,
		r.name, r.options, r.scheme, strings.Join(r.nodes, `": 1, "`), r.upstream))
	fmt.Fprintf(&m.upstreams, "upstream %s { server %s max_fails=0; keepalive 8; }\n", r.name, strings.Join(r.nodes, " max_fails=0; server "))
	pass := "proxy_pass"
	if r.scheme == "grpc" {
		pass = "grpc_pass"
	}
	fmt.Fprintf(&m.locations, "location /%s/ { %s %s %s://%[1]s; }\n", r.name, r.directives, pass, r.scheme)
}

// node starts a server. security is nil for plaintext.
func (m *nginxMatrix) node(http2 bool, security *tls.Config, handle func(rawhttp.Stream, rawhttp.Head)) (addr string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(rawhttp.Serve(l, rawhttp.Protocol{HTTP2: http2, TLS: security}, handle))
	return l.Addr().String()
}

// startProxies returns nginx, followed by the data planes.
func (m *nginxMatrix) startProxies() []*proxy {
	t, s := m.t, newSite(m.t, 0)
	proxies := []*proxy{m.startNginx()}
	for _, route := range m.routes {
		if _, err := s.CLI(t.Context(), "routes: ["+route+"]", "apply", "-f", "-"); err != nil {
			t.Errorf("%s: %v", route, err)
		}
	}
	if _, err := s.CLI(t.Context(), fmt.Sprintf("ssls: [{id: a, snis: [a.test], cert: %q, key: %q}]", m.leaf.CertPEM, m.leaf.KeyPEM), "apply", "-f", "-"); err != nil {
		t.Fatal(err)
	}
	var started []*plane
	for i, binary := range envoys {
		if !binary.PerType && !binary.SotW {
			p := s.startEnvoyAt(t, "default", binary, fmt.Sprintf("127.0.0.%d", 10+i))
			started, proxies = append(started, p), append(proxies, &proxy{name: p.name, http: p.gate.HTTP, https: p.gate.HTTPS, log: p.gate.Log})
		}
	}
	g := &proxy{name: "gateway", http: ports.Addr(t), https: ports.Addr(t)}
	pid := m.start(g, muster, "gateway", "--node-id", "gateway", "--servers", s.XDSAddr(), "--data-dir", filepath.Join(m.dir, "gateway"),
		"--http-addr", g.http, "--https-addr", g.https, "--ops-addr", ports.Addr(t))
	g.reload = func() error {
		_, err := s.CLI(t.Context(), "", "gateway", "reload", strconv.Itoa(pid))
		return err
	}
	if err := s.wait(t.Context(), "default", 0, len(started)+1); err != nil {
		t.Fatal(err)
	}
	for _, p := range started {
		if err := p.settled(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	return append(proxies, g)
}

// nginxConfig sets nginx up as APISIX does, but without buffers, as muster's data planes are.
const nginxConfig = `daemon off; pid nginx.pid; error_log stderr;
events { worker_connections 1024; }
http {
  access_log off; client_max_body_size 0; underscores_in_headers on; large_client_header_buffers 4 64k;
  client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp; uwsgi_temp_path temp; scgi_temp_path temp;
  proxy_http_version 1.1; proxy_buffering off; proxy_request_buffering off; proxy_buffer_size 64k; proxy_buffers 4 64k;
  map $http_upgrade $upgrade { default Upgrade; "" ""; }
  proxy_set_header Host $host; proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $upgrade;
  %s
  server {
    listen %s; listen %s ssl http2; ssl_certificate cert.pem; ssl_certificate_key key.pem; ssl_protocols TLSv1.2 TLSv1.3;
    %s
  }
}
`

func (m *nginxMatrix) startNginx() *proxy {
	program, err := exec.LookPath("nginx")
	if err != nil {
		program, err = exec.LookPath("/usr/sbin/nginx") // Debian's is not in a user's PATH
	}
	if err != nil {
		m.t.Skip("needs the program nginx")
	}
	p := &proxy{name: "nginx", http: ports.Addr(m.t), https: ports.Addr(m.t)}
	config := fmt.Sprintf(nginxConfig, &m.upstreams, p.http, p.https, &m.locations)
	if os.Geteuid() == 0 {
		config = "user root;" + config // or the workers cannot write to the test's directory
	}
	pid := m.start(p, program, "-p", m.dir, "-e", "stderr", "-c", m.write("nginx.conf", config))
	p.reload = func() error { return syscall.Kill(pid, syscall.SIGHUP) }
	return p
}

// start runs a proxy until the test ends, and waits until it accepts connections.
func (m *nginxMatrix) start(p *proxy, program string, args ...string) (pid int) {
	t := m.t
	p.log = filepath.Join(m.dir, p.name+".log")
	log, err := os.Create(p.log)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command(program, args...)
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = log, log, &syscall.SysProcAttr{Setpgid: true}
	childproc.EndWithParent(cmd, syscall.SIGTERM)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // with its workers and successors
		_ = cmd.Wait()
	})
	if err := eventually(t.Context(), ackTimeout, func() error {
		conn, err := net.Dial("tcp", p.https)
		if err != nil {
			return err
		}
		return conn.Close()
	}); err != nil {
		said, _ := os.ReadFile(p.log)
		t.Fatalf("%s: %v\n%s", p.name, err, said)
	}
	return cmd.Process.Pid
}
