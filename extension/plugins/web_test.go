package plugins

import (
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/extension/internal/outbound"
)

// failoverListener's connections go silent when its epoch rises, like those of a host that has vanished.
type failoverListener struct {
	net.Listener
	epoch atomic.Int64
}

type failoverConn struct {
	net.Conn
	from  *failoverListener
	epoch int64
}

func (l *failoverListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return &failoverConn{conn, l, l.epoch.Load()}, err
}

func (c *failoverConn) Write(b []byte) (int, error) {
	if c.from.epoch.Load() != c.epoch {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func TestWeb_LeavesASilentHTTP2Connection(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor != 2 {
			t.Errorf("the request used %s", r.Proto)
		}
	}))
	listener := &failoverListener{Listener: server.Listener}
	server.Listener, server.EnableHTTP2 = listener, true
	server.StartTLS()
	defer server.Close()
	s := service{web: newWeb(extension.New(extension.Env{})), Timeout: 60_000}
	defer s.connections.Transport(outbound.Trust{}).CloseIdleConnections()
	if config := s.connections.Transport(outbound.Trust{}).HTTP2; config != nil {
		config.SendPingTimeout, config.PingTimeout = config.SendPingTimeout/20, config.PingTimeout/20
	}
	if _, err := s.ask(t.Context(), server.URL, http.Header{}, "{}"); err != nil {
		t.Fatal(err)
	}
	listener.epoch.Add(1)
	s.Timeout = 1000
	for deadline := time.Now().Add(20 * time.Second); ; {
		_, err := s.ask(t.Context(), server.URL, http.Header{}, "{}")
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatal(err)
		}
	}
}
