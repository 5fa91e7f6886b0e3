package gateway

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/internal/testwait"
)

func TestRun_FailsReadinessUntilTheLastRequestHasEnded(t *testing.T) {
	held, release := make(chan struct{}), make(chan struct{})
	up := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/hold" {
			close(held)
			<-release
		}
	}))
	defer up.Close()
	addr, _ := serveADS(t, &plainADS{resources: append(edsCluster("c", up.URL), res("http", httpListener()), res("muster", routeConfiguration()), catchAll(to("/", "c")))})
	g, err := New(Config{
		HTTPAddr: "127.0.0.1:0", StatusAddr: "127.0.0.1:0", ShutdownDelay: 100 * time.Millisecond, DrainTimeout: time.Hour,
		Servers: []string{addr}, Insecure: true, Group: "g", NodeID: "n", Logger: slog.New(slog.DiscardHandler),
		Timing: dataplane.Timing{Manifest: 20 * time.Millisecond},
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer close(release)
	defer stop()
	running.Go(func() {
		if err := g.Run(ctx); err != nil {
			t.Errorf("run: %v", err)
		}
	})
	testwait.Until(t, "ready", func() bool { return g.Addr("status") != nil && g.notReady() == "" })
	l := &lab{T: t, gw: g, base: "http://" + g.Addr("http").String()}
	testwait.Until(t, "it serves", func() bool { a, err := l.try("GET", "/"); return err == nil && a.status == http.StatusOK })
	running.Go(func() {
		resp, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}).Get(l.base + "/hold")
		if err != nil {
			t.Errorf("the open request was cut: %v", err)
			return
		}
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			t.Errorf("the open request got %d", resp.StatusCode)
		}
	})
	<-held
	stop()
	testwait.Until(t, "the listener is closed", func() bool { return g.Addr("http") == nil })
	if code, report := statusOf(t, g, "/status/ready"); code != http.StatusServiceUnavailable || report.Error != "the gateway is shutting down" {
		t.Errorf("readiness during the drain: %d %+v", code, report)
	}
}

func TestRun_ReplacedClosesItsSocketsAtOnceAndStaysReady(t *testing.T) {
	testmode.SkipIfShort(t)
	addr, _ := serveADS(t, &plainADS{resources: []named{res("http", httpListener()), res("muster", routeConfiguration())}})
	g, err := New(Config{
		HTTPAddr: "127.0.0.1:0", StatusAddr: "127.0.0.1:0", ShutdownDelay: time.Hour,
		Servers: []string{addr}, Insecure: true, Group: "g", NodeID: "n", Logger: slog.New(slog.DiscardHandler),
		Timing: dataplane.Timing{Manifest: 20 * time.Millisecond},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Parallel() // it lingers
	ctx, stop := context.WithCancelCause(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop(ErrReplaced)
	running.Go(func() {
		if err := g.Run(ctx); err != nil {
			t.Errorf("run: %v", err)
		}
	})
	testwait.Until(t, "ready", func() bool { return g.Ready() == nil })
	testwait.Until(t, "the status listener serves", func() bool { return g.Addr("status") != nil })
	sockets := []net.Addr{g.Addr("http"), g.Addr("status")}
	if _, err := g.Client().Suspend(t.Context()); err != nil {
		t.Fatal(err)
	}
	stop(ErrReplaced)
	testwait.Until(t, "the listener is closed", func() bool { return g.Addr("http") == nil })
	for _, socket := range sockets {
		if conn, err := net.Dial("tcp", socket.String()); err == nil {
			t.Errorf("%s still accepts connections: %v", socket, conn.Close())
		}
	}
	if err := g.Ready(); err != nil {
		t.Errorf("not ready: %v", err)
	}
}
