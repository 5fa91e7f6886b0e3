package gateway

import (
	"bufio"
	"crypto/tls"
	"io"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testwait"
)

// closeInBackground drains all listeners, and returns when they accept no more.
func (l *lab) closeInBackground() {
	var closing sync.WaitGroup
	l.Cleanup(closing.Wait)
	closing.Go(l.gw.close)
	testwait.Until(l, "the listeners are closed", func() bool { return l.gw.Addr("http") == nil })
}

func TestDrain_ResponsesSendClientsAwayDuringTheDelay(t *testing.T) {
	l := sizedNode(t)
	l.gw.stopping.Store(true)
	for _, request := range []string{usual("/1"), chunkedPost + chunkedAB} {
		c := l.dial()
		c.send(request)
		resp, err := http.ReadResponse(c.Reader, nil)
		if err != nil {
			t.Fatal(err)
		}
		if a, err := read(resp); err != nil || a.status != http.StatusOK || !resp.Close {
			t.Errorf("%.4s: %d, %v, close %t", request, a.status, err, resp.Close)
		}
		c.closed()
	}
	c := l.dial().http2()
	c.request(1, "/1", 0)
	var seen []string
	for frame, err := c.ReadFrame(); err == nil && len(seen) < 2; frame, err = c.ReadFrame() {
		if kind := frame.Header().Type.String(); kind == "GOAWAY" || kind == "DATA" {
			if seen = append(seen, kind); len(seen) == 2 {
				_ = c.Close()
			}
		}
	}
	if len(seen) != 2 {
		t.Errorf("HTTP/2 got %v", seen)
	}
}

func TestDrain_AfterAHandoverIdleConnectionsGetOneMoreRequest(t *testing.T) {
	l := sizedNode(t)
	l.gw.cfg.HandoverDrainTimeout = time.Hour
	ca := newAuthority(t, "ca")
	l.apply(ca.certificate(t, "ssl/1", "one", "a"), httpsListener(chain("ssl/1", "", "a")))
	conn, err := l.dialTLS(&tls.Config{ServerName: "a", RootCAs: ca.pool(), NextProtos: []string{"h2"}})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fast, slow, unused := l.dial(), l.dial(), l.dial()
	multiplexed := []rawHTTP2{l.dial().http2(), (&rawConn{t, conn, bufio.NewReader(conn)}).http2()}
	fast.ask(usual("/1"))
	slow.ask(chunkedPost + chunkedAB)
	for _, c := range multiplexed {
		c.request(1, "/0", 0)
		c.want("200")
	}
	for _, c := range []*rawConn{fast, slow, unused, multiplexed[0].rawConn, multiplexed[1].rawConn} {
		l.age(c, time.Minute)
	}
	l.gw.replaced.Store(true)
	l.closeInBackground()
	for _, c := range multiplexed {
		c.want("GOAWAY")
		_ = c.Close()
	}
	for _, c := range []*rawConn{fast, slow, unused} {
		if got := c.ask(posted("/1", "hello")); got != http.StatusOK {
			t.Errorf("got %d", got)
		}
		c.closed()
		_ = c.Close()
	}
}

func TestDrain_AWebSocketOutlastsIdleConnections(t *testing.T) {
	l := labBefore(t, func(w http.ResponseWriter, _ *http.Request) {
		if conn, rw, err := http.NewResponseController(w).Hijack(); err == nil {
			defer conn.Close()
			_, _ = io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
			_, _ = io.Copy(conn, rw)
		}
	})
	l.gw.cfg.DrainTimeout = time.Hour
	l.apply(catchAll(to("/", "c", `,"upgradeConfigs":[{"upgradeType":"websocket"}]`)))
	socket, idle := l.dial(), l.dial()
	defer socket.Close()
	socket.ask("GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
	l.age(idle, time.Minute)
	l.closeInBackground()
	idle.closed()
	socket.send("still there\n")
	if got, err := socket.ReadString('\n'); got != "still there\n" {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestDrain_ItsEndCutsARequestThatDoesNotWatchItsClient(t *testing.T) {
	resources, arrived, _ := heldNode(t)
	l := newLab(t, resources...)
	l.gw.cfg.DrainTimeout = time.Millisecond
	c := l.dial()
	c.send("GET /held HTTP/1.1\r\nHost: a\r\nPragma: x\r\n\r\nG") // the last byte ends net/http's watch
	<-arrived
	l.closeInBackground()
	l.wantNothingCharged()
}
