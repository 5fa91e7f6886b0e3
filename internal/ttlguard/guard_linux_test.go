package ttlguard

import (
	"net"
	"testing"
	"time"
)

func TestGuard_DropsOnlyDataPlanes(t *testing.T) {
	var config net.ListenConfig
	config.SetMultipathTCP(false)
	ln, err := config.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	connects := func(d net.Dialer) bool {
		conn, err := d.DialContext(t.Context(), "tcp", ln.Addr().String())
		return err == nil && conn.Close() == nil
	}
	if !connects(net.Dialer{Control: Lower}) {
		t.Error("a data plane cannot reach an ordinary port")
	}
	if err := Guard(ln); err != nil {
		t.Fatal(err)
	}
	if !connects(net.Dialer{Timeout: time.Minute}) {
		t.Error("another program cannot reach the guarded port")
	}
	if connects(net.Dialer{Control: Lower, Timeout: 200 * time.Millisecond}) {
		t.Error("a data plane reaches the guarded port")
	}
}
