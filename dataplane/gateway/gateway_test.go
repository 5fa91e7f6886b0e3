package gateway

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/testwait"
)

// plainADS is an upstream that is not muster: it answers each first request of a
// type with all it has of it, and knows no manifests.
type plainADS struct {
	discoveryv3.UnimplementedAggregatedDiscoveryServiceServer
	resources []named

	mu    sync.Mutex
	nacks []string
}

func (p *plainADS) DeltaAggregatedResources(stream discoveryv3.AggregatedDiscoveryService_DeltaAggregatedResourcesServer) error {
	for {
		req, err := stream.Recv()
		if err != nil {
			return nil
		}
		if d := req.GetErrorDetail(); d != nil {
			p.mu.Lock()
			p.nacks = append(p.nacks, d.GetMessage())
			p.mu.Unlock()
		}
		if req.GetResponseNonce() != "" || req.GetTypeUrl() == dataplane.ManifestType {
			continue
		}
		resp := &discoveryv3.DeltaDiscoveryResponse{TypeUrl: req.GetTypeUrl(), Nonce: req.GetTypeUrl()}
		for _, r := range p.resources {
			if r.kind == req.GetTypeUrl() {
				resp.Resources = append(resp.Resources, &discoveryv3.Resource{Name: r.name, Version: "1", Resource: pack(r.msg)})
			}
		}
		if err := stream.Send(resp); err != nil {
			return err
		}
	}
}

func (p *plainADS) refusals() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return append([]string(nil), p.nacks...)
}

// serveADS serves p until stop is called.
func serveADS(t *testing.T, p *plainADS) (addr string, stop func()) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	discoveryv3.RegisterAggregatedDiscoveryServiceServer(server, p)
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(ln) }) // ends with Stop
	stop = sync.OnceFunc(func() {
		server.Stop()
		serving.Wait()
	})
	t.Cleanup(stop)
	return ln.Addr().String(), stop
}

func TestApply_RefusedVirtualHostKeepsItsCluster(t *testing.T) {
	up := echo(t, "kept")
	resources := slices.Concat(edsCluster("kept", up.URL), edsCluster("unused", up.URL),
		[]named{res("http", httpListener()), res("muster", routeConfiguration()), catchAll(to("/", "kept"))})
	addr, stopADS := serveADS(t, &plainADS{resources: resources})
	g, _ := runGateway(t, "", addr)
	testwait.Until(t, "all is in service", func() bool { return g.Client().State().Len(dataplane.VirtualHostType) == 1 })
	stopADS()

	changes := []named{catchAll(`{"match":{"prefix":"/"}}`)}
	for _, r := range resources[:4] {
		changes = append(changes, gone(r.name, r.msg))
	}
	u := update(changes...)
	u.Previous = g.Client().State()
	if err := g.Apply(t.Context(), u); err == nil {
		t.Fatal("the virtual host was accepted")
	}
	l := &lab{T: t, gw: g, base: "http://" + g.Addr("http").String()}
	if got := l.do("GET", "/"); got.seen == nil {
		t.Errorf("the kept virtual host answers %d", got.status)
	}
	if _, ok := g.table.Load().clusters.Get([]byte("unused")); ok {
		t.Error("a cluster that nothing refers to was kept")
	}
}

// runGateway runs a gateway until stop is called, which waits.
func runGateway(t *testing.T, cacheDir string, servers ...string) (g *Gateway, stop func()) {
	t.Helper()
	g, err := New(Config{
		HTTPAddr: "127.0.0.1:0", HTTPSAddr: "127.0.0.1:0", StatusAddr: "127.0.0.1:0", DrainTimeout: time.Second,
		Servers: servers, Insecure: true, Group: "g", NodeID: "n", Version: "0", CacheDir: cacheDir,
		Logger: slog.New(slog.NewTextHandler(io.Discard, nil)),
		Timing: dataplane.Timing{
			Manifest: 20 * time.Millisecond, BackoffMin: 5 * time.Millisecond, BackoffMax: 20 * time.Millisecond,
			Connect: time.Hour, FirstResponse: time.Hour, FallbackStore: time.Hour,
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := g.Run(ctx); err != nil {
			t.Errorf("run: %v", err)
		}
	})
	stop = sync.OnceFunc(func() {
		cancel()
		running.Wait()
	})
	t.Cleanup(stop)
	testwait.Until(t, "the status listener is bound", func() bool { return g.Addr("status") != nil })
	return g, stop
}

// status asks a path of the status listener.
func statusOf(t *testing.T, g *Gateway, path string) (code int, report statusReport) {
	t.Helper()
	resp, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}).Get("http://" + g.Addr("status").String() + path)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if err := json.NewDecoder(resp.Body).Decode(&report); err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, report
}

func TestGateway_OutlivesItsControlPlane(t *testing.T) {
	up := echo(t, "a")
	dir := t.TempDir()
	bad := clusterOf("bad")
	bad.LbPolicy = clusterv3.Cluster_MAGLEV
	ads := &plainADS{resources: append(edsCluster("c", up.URL), res("bad", bad), res("http", httpListener()), res("muster", routeConfiguration()), catchAll(to("/", "c")))}
	addr, stopADS := serveADS(t, ads)

	g, stop := runGateway(t, dir, addr)
	testwait.Until(t, "ready", func() bool { code, _ := statusOf(t, g, "/status/ready"); return code == 200 })
	l := &lab{T: t, gw: g}
	serves := func() bool {
		if g.Addr("http") == nil {
			return false
		}
		l.base = "http://" + g.Addr("http").String()
		a, err := l.try("GET", "/x")
		return err == nil && a.status == 200
	}
	testwait.Until(t, "it serves", serves)
	testwait.Until(t, "the refusal reaches the control plane", func() bool {
		n := ads.refusals()
		return len(n) > 0 && n[0] == `Cluster "bad": lb_policy MAGLEV is not supported`
	})
	// The client reconnects once, when the control plane turns out not to be muster.
	testwait.Until(t, "the status shows the connection and the refusal", func() bool {
		code, s := statusOf(t, g, "/status")
		return code == 200 && s.Status == "ok" && s.Connected && s.Server == addr && s.Group == "g" && s.Refused == 1
	})
	testwait.Until(t, "the configuration is on disk", func() bool {
		kept, err := os.ReadDir(dir)
		return err == nil && len(kept) > 0
	})
	stopADS()
	testwait.Until(t, "the loss is noticed", func() bool { _, s := statusOf(t, g, "/status"); return !s.Connected })
	if !serves() {
		t.Error("it does not serve without the control plane")
	}
	stop()

	// A gateway that waited for this server, which never answers, would not serve.
	deaf, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer deaf.Close()
	g, _ = runGateway(t, dir, deaf.Addr().String())
	l.gw = g
	testwait.Until(t, "it serves from disk", serves)
	// It serves a moment before it says so.
	testwait.Until(t, "it is ready", func() bool { code, s := statusOf(t, g, "/status/ready"); return code == 200 && s.Status == "ok" })
	if _, s := statusOf(t, g, "/status"); !s.Cached || s.Connected {
		t.Errorf("status: %+v", s)
	}
}

func TestStatus_NotReadyWithoutConfiguration(t *testing.T) {
	g, _ := runGateway(t, "", "127.0.0.1:1")
	if code, s := statusOf(t, g, "/status/ready"); code != 503 || s.Status != "error" || s.Error == "" {
		t.Errorf("ready: %d %+v", code, s)
	}
	if code, s := statusOf(t, g, "/status"); code != 200 || s.Status != "ok" {
		t.Errorf("status: %d %+v", code, s)
	}
	if g.Addr("http") != nil {
		t.Error("the listener is bound before there is a configuration")
	}
}

func TestStatus_NotReadyWithoutListenerOrRoutes(t *testing.T) {
	listener, routes := httpListener(), routeConfiguration()
	listener.UseOriginalDst, routes.InternalOnlyHeaders = fromBool(true), []string{"x"}
	for want, resources := range map[string][]named{
		"no listener": {res("http", listener), res("muster", routeConfiguration())},
		"no routes":   {res("http", httpListener()), res("muster", routes)},
	} {
		addr, _ := serveADS(t, &plainADS{resources: resources})
		g, _ := runGateway(t, "", addr)
		testwait.Until(t, "it reports "+want, func() bool {
			code, s := statusOf(t, g, "/status/ready")
			return code == 503 && strings.Contains(s.Error, want)
		})
	}
}

func TestRun_FailsWhenStatusAddressIsTaken(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	g, err := New(Config{StatusAddr: taken.Addr().String(), Servers: []string{"127.0.0.1:1"}, Insecure: true, Group: "g", NodeID: "n", Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	if err := g.Run(t.Context()); err == nil {
		t.Error("run succeeded")
	}
}

// Otherwise a cached stream route on its port could keep the gateway from starting.
func TestRun_OpensTheStatusAddressFirst(t *testing.T) {
	dir := t.TempDir()
	addr, _ := serveADS(t, &plainADS{resources: []named{res("http", httpListener()), res("muster", routeConfiguration())}})
	g, stop := runGateway(t, dir, addr)
	testwait.Until(t, "ready", func() bool { return g.notReady() == "" })
	stop()

	cfg, opened := g.cfg, make(chan string, 2)
	cfg.StatusAddr, cfg.Listen = "status:0", func(_, address string) (net.Listener, error) {
		opened <- address
		return nil, net.ErrClosed
	}
	g, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if err := g.Run(t.Context()); err == nil || len(opened) != 1 || <-opened != cfg.StatusAddr {
		t.Errorf("run: %v; want only the status address to be tried", err)
	}
}

func TestNew_ChecksConfig(t *testing.T) {
	if _, err := New(Config{Servers: []string{"x"}, Insecure: true, Group: "g"}); err == nil {
		t.Error("no node id is accepted")
	}
}
