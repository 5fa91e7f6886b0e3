package gateway

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"

	"github.com/musterhq/muster/internal/traffic"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// leavingClient is a client that leaves when the first part of the body arrives.
type leavingClient struct {
	http.ResponseWriter
	leave func()
}

func (c leavingClient) Write(b []byte) (int, error) {
	c.leave()
	return len(b), nil
}

func (leavingClient) Flush() {}

func TestTraffic_CountsFailuresWithoutA5xx(t *testing.T) {
	hung := make(chan struct{})
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/node/hang":
			hung <- struct{}{}
			<-r.Context().Done()
		case "/node/header":
			w.Header().Set("Grpc-Status", r.URL.RawQuery)
		case "/node/trailer", "/node/truncate", "/node/stream":
			_, _ = io.WriteString(w, "x")
			_ = http.NewResponseController(w).Flush()
			w.Header().Set(http.TrailerPrefix+"Grpc-Status", r.URL.RawQuery)
			if r.URL.Path == "/node/truncate" {
				panic(http.ErrAbortHandler)
			} else if r.URL.Path == "/node/stream" {
				<-r.Context().Done()
			}
		}
	}))
	defer node.Close()
	l := newLab(t, append(edsCluster("a", node.Listener.Addr().String()), catchAll(to("/node/", "a")))...)
	table := *l.gw.table.Load()
	table.rollout.id = 1
	l.gw.table.Store(&table)

	for target, want := range map[string]string{
		"/node/header?0": "ok", "/node/trailer?3": "ok", "/node/stream": "ok",
		"/node/hang": "error", "/node/truncate": "error", "/node/header?14": "error", "/node/trailer?13": "error",
		"/node/header?7": "denied", "/unmatched": "denied",
	} {
		var counted *musterv1.RouteTraffic
		var stop context.CancelFunc
		l.gw.traffic = traffic.NewCollector(func(_ context.Context, report *musterv1.RolloutTraffic) error {
			counted = report.GetRest()[0]
			stop()
			return nil
		}, l.gw.log)

		ctx, leave := context.WithCancel(withClient(t.Context(), &clientConn{on: l.gw.listeners["http"].acceptor}))
		r := httptest.NewRequestWithContext(ctx, http.MethodPost, target, nil)
		r.ProtoMajor, r.Header["Content-Type"] = 2, []string{"application/grpc"}
		var w http.ResponseWriter = httptest.NewRecorder()
		switch target {
		case "/node/hang":
			go func() { <-hung; leave() }()
		case "/node/stream":
			w = leavingClient{w, leave}
		}
		func() {
			defer func() { _ = recover() }() // http.ErrAbortHandler
			l.gw.listeners["http"].ServeHTTP(w, r)
		}()
		leave()

		synctest.Test(t, func(t *testing.T) {
			ctx, stop = context.WithCancel(t.Context())
			_ = l.gw.traffic.Run(ctx)
		})
		if (counted.GetErrors() == 1) != (want == "error") || (counted.GetDenied() == 1) != (want == "denied") {
			t.Errorf("%s: counted %v, want %s", target, counted, want)
		}
	}
}
