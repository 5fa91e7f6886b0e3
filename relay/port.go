package relay

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"net"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/server/ops"
	"github.com/musterhq/muster/server/xds"
)

// openPorts serves on every listener. The HTTP server is that of the ops port, nil without one.
func (r *Relay) openPorts(parts *errgroup.Group) *http.Server {
	parts.Go(func() error { return serving(r.xds.Serve()) })
	if r.opsLn == nil {
		return nil
	}
	handler := ops.Handler(r.Ready, r.metricsHandler())
	if r.cfg.Profiles {
		handler = ops.WithProfiles(handler)
	}
	srv := &http.Server{
		Handler: handler, ReadHeaderTimeout: 5 * time.Second,
		ErrorLog: slog.NewLogLogger(r.cfg.Logger.Handler(), slog.LevelDebug), // of broken connections
	}
	parts.Go(func() error { return serving(srv.Serve(r.opsLn)) })
	return srv
}

// metricsHandler serves the metrics. They name groups, so callers from other machines need a certificate.
func (r *Relay) metricsHandler() http.Handler {
	metrics := promhttp.HandlerFor(r.metrics.registry, promhttp.HandlerOpts{})
	if !r.opsOpen {
		return metrics
	}
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if len(req.TLS.VerifiedChains) == 0 || r.control.checkRevoked(req.TLS.VerifiedChains[0][0]) != nil {
			http.Error(w, "a client certificate is required for metrics", http.StatusForbidden)
			return
		}
		metrics.ServeHTTP(w, req)
	})
}

// serving drops the errors that a stopped server returns.
func serving(err error) error {
	if errors.Is(err, http.ErrServerClosed) || errors.Is(err, grpc.ErrServerStopped) || errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// rebalance asks the data planes to connect elsewhere, once, each time that the relay has been cut
// off from the servers for long: another address may have newer configuration.
func (r *Relay) rebalance(ctx context.Context) error {
	if r.cfg.RebalanceAfter < 0 {
		return nil
	}
	r.xds.XDS().Rebalance(ctx, xds.Rebalancing{
		CutOff: func() bool { return r.control.Route().GetCutOff() },
		After:  r.cfg.RebalanceAfter, Times: 1,
		Why: "this relay is cut off from the servers",
		Asked: func() {
			r.cfg.Logger.Warn("this relay is cut off from the servers; asking its data planes to connect elsewhere")
		},
	})
	return nil
}

// rebalanceBehind asks the data planes to connect elsewhere, again and again, while the relay stays behind
// its upstream: unlike a relay that is cut off, it knows that there is a newer configuration.
func (r *Relay) rebalanceBehind(ctx context.Context) error {
	if r.cfg.RebalanceAfter < 0 || r.cfg.Agent {
		return nil
	}
	r.xds.XDS().Rebalance(ctx, xds.Rebalancing{
		CutOff: func() bool { return r.control.behind() != nil },
		After:  r.cfg.behindAfter() / 3, Times: math.MaxInt,
		Why: "this relay is behind its upstream",
		Asked: func() {
			r.cfg.Logger.Warn("this relay is behind its upstream; asking its data planes to connect elsewhere", "reason", r.control.behind())
		},
	})
	return nil
}
