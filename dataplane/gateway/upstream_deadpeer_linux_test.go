package gateway

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/internal/testwait"
)

// dropPackets makes the kernel discard whatever a connection receives, as if its machine were gone.
func dropPackets(t *testing.T, c net.Conn) {
	t.Helper()
	raw, err := c.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Error(err)
		return
	}
	acceptNothing := &unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
	_ = raw.Control(func(fd uintptr) {
		if err := unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, acceptNothing); err != nil {
			t.Error(err)
		}
	})
}

func TestForward_DeadHTTP2UpstreamIsNoticed(t *testing.T) {
	testmode.SkipIfShort(t)
	for name, diesDuringTheRequest := range map[string]bool{"while it is silent": true, "before a request": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			type connKey struct{}
			conns := make(chan net.Conn, 1)
			node := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				conn := r.Context().Value(connKey{}).(net.Conn)
				if !diesDuringTheRequest {
					conns <- conn
					return
				}
				dropPackets(t, conn)
				<-r.Context().Done()
			}))
			node.Config.Protocols = new(http.Protocols)
			node.Config.Protocols.SetUnencryptedHTTP2(true)
			node.Config.ConnContext = func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, connKey{}, c) }
			node.Start()
			defer node.Close()
			defer node.CloseClientConnections()

			l := newLab(t)
			l.gw.deadPeerLimit = 2 * time.Second
			l.apply(res("c", clusterOf("c", options(`{"explicitHttpConfig":{"http2ProtocolOptions":{}}}`))), assignmentOf("c", node.URL), catchAll(to("/", "c")))
			if !diesDuringTheRequest {
				l.dial().ask(usual("/"))
				dropPackets(t, <-conns)
			}
			if got := l.dial().ask(usual("/")); got != http.StatusServiceUnavailable {
				t.Errorf("got %d", got)
			}
			testwait.Until(t, "the connection is closed", func() bool { return l.metric("upstream_connections") == 0 })
		})
	}
}
