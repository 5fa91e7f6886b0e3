package limits

import (
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/internal/ttlguard"
)

func TestRedisDialer_ReachesNoGuardedPortOrUnixSocket(t *testing.T) {
	var config net.ListenConfig
	config.SetMultipathTCP(false)
	for network, address := range map[string]string{"tcp": "127.0.0.1:0", "unix": filepath.Join(t.TempDir(), "r:1")} {
		ln, err := config.Listen(t.Context(), network, address)
		if err == nil && network == "tcp" {
			err = ttlguard.Guard(ln)
		}
		if err != nil {
			t.Fatal(err)
		}
		if conn, err := (&redisDialer{names: new(names.Resolver), timeout: 200 * time.Millisecond}).dial(t.Context(), network, ln.Addr().String()); err == nil {
			t.Errorf("connected to %s", ln.Addr())
			_ = conn.Close()
		}
		_ = ln.Close()
	}
}
