package main

import (
	"bufio"
	"bytes"
	"context"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	streamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stream/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/cmd/muster/bootstrap"
	embedded "github.com/musterhq/muster/dataplane/gateway"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// proxies measures the CPU that a proxy takes for a request that it passes on. All proxies of a
// row log alike, or none does.
func (r *runner) proxies(ctx context.Context) error {
	for _, logs := range []bool{true, false} {
		if err := r.proxiesThat(ctx, logs); err != nil {
			return err
		}
	}
	return nil
}

func (r *runner) proxiesThat(ctx context.Context, logs bool) error {
	dir, err := os.MkdirTemp("", "muster-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	node, err := startNode()
	if err != nil {
		return err
	}
	defer node.Close()
	g, err := newGroup()
	if err != nil {
		return err
	}
	settings := &musterv1.Resource{Kind: &musterv1.Resource_Settings{Settings: &musterv1.Settings{AccessLog: &musterv1.AccessLog{Enabled: &logs}}}}
	changes := append(serviceChanges(0, int32(node.Addr().(*net.TCPAddr).Port), false), &musterv1.Change{Action: &musterv1.Change_Put{Put: settings}})
	if err := g.commit(changes...); err != nil {
		return err
	}
	_, server, servers, err := serveGroup(g, nil)
	if err != nil {
		return err
	}
	defer server.Stop()
	run := proxyRun{dir: dir, node: node.Addr().String(), servers: servers, logs: logs}
	if run.envoyLog, err = accessLogOf(g); err != nil {
		return err
	}

	cpu := map[string][]float64{}
	var arms []*proxy
	defer func() {
		for _, p := range arms {
			p.stop()
		}
	}()
	for _, a := range []struct {
		name, binary string
		command      func(port int) ([]string, error)
	}{
		{"gateway", os.Args[0], run.embedded},
		{"nginx", r.nginx, run.nginx},
		{"Caddy", r.caddy, run.caddy},
		{"Envoy", r.envoy, run.envoy},
		{"minimal Envoy", r.envoy, run.minimalEnvoy},
	} {
		if a.binary == "" {
			fmt.Fprintf(os.Stderr, "there is no %s: no flag names it\n", a.name)
			continue
		}
		p, err := startProxy(ctx, filepath.Join(dir, a.name+".out"), a.binary, a.command)
		if err != nil {
			return fmt.Errorf("%s: %w", a.name, err)
		}
		p.name = a.name
		arms = append(arms, p)
	}
	for s := range r.samples + 1 {
		for _, p := range arms {
			got, err := p.sample(r.size(4800, 1600))
			if err != nil {
				return fmt.Errorf("%s: %w", p.name, err)
			}
			if s >= 1 { // the first warms up
				cpu[p.name] = append(cpu[p.name], got*1e6)
			}
		}
	}
	how := map[bool]string{true: "With JSON access log", false: "Without access log"}[logs]
	for _, arm := range [][2]string{{"gateway", "Embedded gateway"}, {"nginx", "nginx"}, {"Caddy", "Caddy"}, {"Envoy", "Envoy with muster"}, {"minimal Envoy", "Envoy with a minimal configuration"}} {
		r.report.set("proxies", arm[1], how, "µs", cpu[arm[0]])
	}
	how = strings.ToLower(how[:1]) + how[1:]
	if cpu["nginx"] != nil {
		r.report.gate("proxies", "gateway / nginx "+how, median(cpu["gateway"])/median(cpu["nginx"]), 2.5)
	}
	if cpu["Caddy"] != nil {
		r.report.gateMin("proxies", "Caddy / gateway "+how, median(cpu["Caddy"])/median(cpu["gateway"]), 2)
	}
	return nil
}

// proxyRun is what the proxies of a row share. Its methods write the configuration of a proxy
// that listens on a port, and return the proxy's arguments.
type proxyRun struct {
	dir, node, servers string
	logs               bool
	envoyLog           string // the access_log of muster's listener, in JSON
	tlsPort            int    // 0 for none
	// Further directives of nginx, by their context.
	nginxMain, nginxHTTP, nginxServer string
}

func (r *proxyRun) file(name, text string) (string, error) {
	path := filepath.Join(r.dir, name)
	return path, os.WriteFile(path, []byte(text), 0o600)
}

func (r *proxyRun) embedded(port int) ([]string, error) {
	args := []string{"gateway", "-servers", r.servers, "-addr", loopback(port)}
	if r.tlsPort != 0 {
		args = append(args, "-tls-addr", loopback(r.tlsPort))
	}
	return args, nil
}

// embeddedProcess is `muster gateway`.
func embeddedProcess(ctx context.Context, args []string) error {
	fs := flag.NewFlagSet("gateway", flag.ContinueOnError)
	servers, addr := fs.String("servers", "", ""), fs.String("addr", "", "")
	tlsAddr := fs.String("tls-addr", "", "")
	if err := fs.Parse(args); err != nil {
		return err
	}
	g, err := embedded.New(embedded.Config{
		Servers: []string{*servers}, Insecure: true, Group: "group", NodeID: "embedded", HTTPAddr: *addr, HTTPSAddr: *tlsAddr, AccessLog: os.Stdout,
		MaxConnections: 50_000, MaxHeapMB: 2048, // the command always has limits
	})
	if err != nil {
		return err
	}
	if file := os.Getenv(profileEnv); file != "" {
		stop, err := profile(fmt.Sprintf("%s.gateway.%d", file, os.Getpid()))
		if err != nil {
			return err
		}
		defer stop()
	}
	return g.Run(ctx)
}

func (r *proxyRun) nginx(port int) ([]string, error) {
	log := "off"
	if r.logs {
		log = "/dev/stdout json"
	}
	file, err := r.file("nginx.conf", fmt.Sprintf(`%[6]s
daemon off; master_process off; worker_processes 1; pid %[1]s/nginx.pid; error_log stderr;
events { worker_connections 16384; }
http {
  log_format json escape=json '{"time":"$time_iso8601","client":"$remote_addr","method":"$request_method","host":"$host","path":"$uri",'
    '"protocol":"$server_protocol","user_agent":"$http_user_agent","request_id":"$http_x_request_id","status":$status,"node":"$upstream_addr",'
    '"node_ms":"$upstream_header_time","duration_ms":"$request_time","bytes_received":$request_length,"bytes_sent":$body_bytes_sent}';
  access_log %[2]s;
  keepalive_requests 1000000000; keepalive_timeout 1h;
  client_body_temp_path %[1]s/body; proxy_temp_path %[1]s/proxy; fastcgi_temp_path %[1]s/f; uwsgi_temp_path %[1]s/u; scgi_temp_path %[1]s/s;
  upstream node { server %[3]s; keepalive 64; keepalive_requests 1000000000; keepalive_timeout 1h; }
  %[7]s
  server {
    listen %[4]s; %[5]s
    proxy_http_version 1.1; proxy_set_header Connection "";
    proxy_set_header Host $host; proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for; proxy_set_header X-Forwarded-Proto $scheme;
    location / { proxy_pass http://node; }
  }
}
`, r.dir, log, r.node, loopback(port), r.nginxServer, r.nginxMain, r.nginxHTTP))
	return []string{"-c", file, "-p", r.dir, "-e", "stderr"}, err
}

func (r *proxyRun) caddy(port int) ([]string, error) {
	log := ""
	if r.logs {
		log = "log"
	}
	file, err := r.file("Caddyfile", fmt.Sprintf("{\n\tadmin off\n\tauto_https off\n\tpersist_config off\n}\nhttp://:%d {\n\tbind 127.0.0.1\n\t%s\n\treverse_proxy %s\n}\n", port, log, r.node))
	return []string{"run", "--adapter", "caddyfile", "--config", file}, err
}

func (r *proxyRun) envoy(port int) ([]string, error) {
	text, err := bootstrap.Envoy{Group: "group", NodeID: "envoy", Servers: []string{r.servers}, ListenAddress: "127.0.0.1", HTTPPort: port, HTTPSPort: r.tlsPort}.YAML()
	if err != nil {
		return nil, err
	}
	return r.envoyArguments("envoy.yaml", string(text))
}

func (r *proxyRun) minimalEnvoy(port int) ([]string, error) {
	host, nodePort, _ := strings.Cut(r.node, ":")
	return r.envoyArguments("minimal.yaml", fmt.Sprintf(`static_resources:
  listeners:
  - address: {socket_address: {address: 127.0.0.1, port_value: %d}}
    filter_chains:
    - filters:
      - name: http
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: http
          access_log: %s
          route_config: {virtual_hosts: [{name: all, domains: ["*"], routes: [{match: {prefix: /}, route: {cluster: node}}]}]}
          http_filters: [{name: router, typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}}]
  clusters:
  - name: node
    load_assignment: {cluster_name: node, endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: %s, port_value: %s}}}}]}]}
`, port, r.envoyLog, host, nodePort))
}

func (r *proxyRun) envoyArguments(name, text string) ([]string, error) {
	file, err := r.file(name, text)
	return []string{"-c", file, "--concurrency", "1", "--disable-hot-restart", "--log-level", "error"}, err
}

// accessLogOf returns what Envoys write to stdout of a request, as an access_log in JSON.
func accessLogOf(g *group) (string, error) {
	for r := range g.snap.Set(wire.ListenerType, snapshot.View{Client: compile.ViewDelta}).All() {
		listener, manager := &listenerv3.Listener{}, &hcmv3.HttpConnectionManager{}
		if err := proto.Unmarshal(r.Body, listener); err != nil {
			return "", err
		}
		filters := listener.GetFilterChains()[0].GetFilters()
		if err := filters[len(filters)-1].GetTypedConfig().UnmarshalTo(manager); err != nil {
			return "", err
		}
		for _, log := range manager.GetAccessLog() {
			if log.GetTypedConfig().MessageIs((*streamv3.StdoutAccessLog)(nil)) {
				text, err := protojson.Marshal(log)
				return "[" + string(text) + "]", err
			}
		}
	}
	return "[]", nil
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

// startNode serves what all proxies forward to: a short answer to each request.
func startNode() (net.Listener, error) {
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	answer := []byte("HTTP/1.1 200 OK\r\nDate: Tue, 01 Dec 2026 12:00:00 GMT\r\nContent-Type: text/plain\r\nContent-Length: 100\r\n\r\n" + strings.Repeat("x", 100))
	go func() { // ends with Close
		for {
			conn, err := lis.Accept()
			if err != nil {
				return
			}
			go func() { // ends with the proxy
				defer conn.Close()
				for in := bufio.NewReader(conn); ; {
					length, err := readHead(in)
					if err != nil {
						return
					}
					if _, err := in.Discard(length); err != nil {
						return
					}
					if _, err := conn.Write(answer); err != nil {
						return
					}
				}
			}()
		}
	}()
	return lis, nil
}

// readHead reads the lines until an empty one, and returns the Content-Length.
func readHead(in *bufio.Reader) (length int, err error) {
	for {
		line, err := in.ReadSlice('\n')
		if err != nil {
			return 0, err
		}
		if line = bytes.TrimSpace(line); len(line) == 0 {
			return length, nil
		}
		if name, value, _ := bytes.Cut(line, []byte(": ")); bytes.EqualFold(name, []byte("Content-Length")) {
			if length, err = strconv.Atoi(string(value)); err != nil {
				return 0, err
			}
		}
	}
}

// proxy is a running proxy with the connections of its clients.
type proxy struct {
	name  string
	cmd   *exec.Cmd
	conns []*proxyClient
}

type proxyClient struct {
	net.Conn
	in *bufio.Reader
}

const proxyClients = 16

// startProxy returns when the proxy passes requests on. Its output goes to a file.
func startProxy(ctx context.Context, output, binary string, command func(port int) ([]string, error)) (*proxy, error) {
	port, err := freePort()
	if err != nil {
		return nil, err
	}
	args, err := command(port)
	if err != nil {
		return nil, err
	}
	out, err := os.Create(output)
	if err != nil {
		return nil, err
	}
	defer out.Close()
	p := &proxy{cmd: exec.CommandContext(ctx, binary, args...)}
	p.cmd.Stdout, p.cmd.Stderr = out, out
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}
	for deadline := time.Now().Add(time.Minute); len(p.conns) < proxyClients; {
		var c *proxyClient
		conn, err := net.Dial("tcp", loopback(port))
		if err == nil {
			c = &proxyClient{conn, bufio.NewReader(conn)}
			if err = c.get("/s0/x"); err == nil {
				p.conns = append(p.conns, c)
				continue
			}
			_ = conn.Close()
		}
		if time.Now().After(deadline) || ctx.Err() != nil {
			p.stop()
			said, _ := os.ReadFile(output)
			return nil, fmt.Errorf("it passes no request on: %w\n%s", err, said[:min(len(said), 2000)])
		}
		time.Sleep(50 * time.Millisecond)
	}
	return p, nil
}

// get sends a request and reads the answer.
func (c *proxyClient) get(path string) error {
	_, err := io.WriteString(c, "GET "+path+" HTTP/1.1\r\nHost: "+gatewayHost+"\r\nUser-Agent: bench\r\nAccept: */*\r\n\r\n")
	if err != nil {
		return err
	}
	status, err := c.in.Peek(len("HTTP/1.1 200"))
	if err != nil {
		return err
	}
	if string(status) != "HTTP/1.1 200" {
		return fmt.Errorf("the answer begins with %q", status)
	}
	length, err := readHead(c.in)
	if err == nil && length != 100 {
		err = fmt.Errorf("the answer has a body of %d bytes, not 100", length)
	}
	if err == nil {
		_, err = c.in.Discard(length)
	}
	return err
}

// sample sends n requests and returns the CPU time that the proxy took for one, in seconds.
func (p *proxy) sample(n int) (float64, error) {
	before, err := cpuOf(p.cmd.Process.Pid)
	if err != nil {
		return 0, err
	}
	var all errgroup.Group
	for _, c := range p.conns {
		all.Go(func() error {
			for range n / proxyClients {
				if err := c.get("/s0/x"); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := all.Wait(); err != nil {
		return 0, err
	}
	after, err := cpuOf(p.cmd.Process.Pid)
	return (after - before) / float64(n/proxyClients*proxyClients), err
}

func (p *proxy) stop() {
	for _, c := range p.conns {
		_ = c.Close()
	}
	_ = p.cmd.Process.Signal(os.Interrupt)
	_ = p.cmd.Wait()
}
