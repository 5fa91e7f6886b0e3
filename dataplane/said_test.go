package dataplane

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/testwait"
)

func TestClient_EmptyRefusalAccepts(t *testing.T) {
	for what, answer := range map[string]*Refused{"empty": {}, "nil": nil} {
		t.Run(what, func(t *testing.T) {
			ads := newFakeADS(t)
			ads.set(map[string][]string{ClusterType: {"a@1.1.aaaaaaaa"}})
			cfg := config(&gatherer{answer: func(*Update) error { return answer }}, ads)
			var said logged
			cfg.Logger = slog.New(slog.NewTextHandler(&said, nil))
			var acked atomic.Bool
			cfg.Hooks.Applied = func(a Applied) {
				if a.Err != nil {
					t.Errorf("told: %v", a.Err)
				}
			}
			cfg.Hooks.Acknowledged = func(a Acknowledged) { acked.Store(a.Err == nil) }
			c, stop := run(t, cfg)
			testwait.Until(t, "accepted", func() bool { return acked.Load() && c.Status().Revision == 2 })
			stop()
			if said.has("refused") {
				t.Errorf("the log says: %s", &said.b)
			}
		})
	}
}

func TestClient_CancelledHandlerRefusesNothing(t *testing.T) {
	ads := newFakeADS(t)
	called := make(chan struct{})
	cfg := config(HandlerFunc(func(ctx context.Context, _ *Update) error {
		close(called)
		<-ctx.Done()
		return ctx.Err()
	}), ads)
	var said logged
	cfg.Logger = slog.New(slog.NewTextHandler(&said, nil))
	_, stop := run(t, cfg)
	<-called
	stop()
	if said.has("refused") {
		t.Errorf("the log says: %s", &said.b)
	}
}

func TestClient_LogsRefusedStream(t *testing.T) {
	for code, refuses := range map[codes.Code]bool{codes.NotFound: true, codes.PermissionDenied: true, codes.Unavailable: false} {
		ads := newFakeADS(t)
		ads.fail(status.Error(code, "the reason"))
		cfg := config(&gatherer{}, ads)
		var said logged
		cfg.Logger = slog.New(slog.NewTextHandler(&said, nil))
		_, stop := run(t, cfg)
		testwait.Until(t, "the reason is logged", func() bool { return said.has("the reason") })
		stop()
		if said.has("control plane refused the stream") != refuses || said.has("cannot reach the control plane") == refuses || said.has("opened") {
			t.Errorf("%v: the log says %s", code, &said.b)
		}
	}
}

func TestUpstream_NamesTLSPort(t *testing.T) {
	serverTLS, _ := selfSigned(t)
	cfg := config(&gatherer{})
	cfg.Servers = []string{serveADS(t, wedged{}, grpc.Creds(credentials.NewTLS(serverTLS)))}
	c, _ := run(t, cfg)
	testwait.Until(t, "an error", func() bool { return c.Status().LastError != nil })
	if err := c.Status().LastError; !strings.Contains(err.Error(), "is it a port with TLS?") || status.Code(err) != codes.Unavailable {
		t.Errorf("told: %v", err)
	}
}
