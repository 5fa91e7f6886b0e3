package daemon

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"

	"golang.org/x/net/netutil"

	"github.com/musterhq/muster/cmd/muster/supervisor"
	"github.com/musterhq/muster/relay"
	"github.com/musterhq/muster/server/ops"
)

// maxPortConnections keeps the clients of an agent's HTTP port from using up its file descriptors.
const maxPortConnections = 1024

// agentPorts are the HTTP servers of an agent.
type agentPorts struct {
	log     *slog.Logger
	servers []*http.Server
	running sync.WaitGroup
}

// open serves the ops port, if it has an address, and the admin port, if envoy is not nil.
func (p *agentPorts) open(r *relay.Relay, opsAddr string, envoy *supervisor.Supervisor, adminPort int) error {
	mux, ready := http.NewServeMux(), r.Ready
	if envoy != nil {
		admin := envoy.ReadOnlyAdmin()
		if err := p.serve("--admin-port", net.JoinHostPort("127.0.0.1", strconv.Itoa(adminPort)), admin); err != nil {
			return err
		}
		mux.Handle("GET /stats/prometheus", admin)
		mux.HandleFunc("GET /livez", func(w http.ResponseWriter, req *http.Request) {
			if err := envoy.Alive(req.Context()); err != nil {
				http.Error(w, err.Error(), http.StatusServiceUnavailable)
			}
		})
		// The relay's readiness is left out: a fault upstream must not take Envoys out of service.
		ready = envoy.Ready
	}
	if opsAddr == "" {
		return nil
	}
	mux.Handle("/", ops.Handler(ready, r.MetricsHandler()))
	return p.serve("--ops-addr", opsAddr, mux)
}

func (p *agentPorts) serve(flag, addr string, handler http.Handler) error {
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		return fmt.Errorf("%s: %w", flag, err)
	}
	p.log.Info("listening", "flag", flag, "address", ln.Addr().String())
	srv := &http.Server{
		Handler: handler, ReadTimeout: 5 * time.Second, WriteTimeout: time.Minute, IdleTimeout: time.Minute, MaxHeaderBytes: 16 << 10,
		ErrorLog: slog.NewLogLogger(p.log.Handler(), slog.LevelDebug),
	}
	p.servers = append(p.servers, srv)
	p.running.Go(func() {
		if err := srv.Serve(netutil.LimitListener(ln, maxPortConnections)); !errors.Is(err, http.ErrServerClosed) {
			p.log.Error("a port is closed", "flag", flag, "error", err)
		}
	})
	return nil
}

func (p *agentPorts) close() {
	for _, srv := range p.servers {
		_ = srv.Close()
	}
	p.running.Wait()
}
