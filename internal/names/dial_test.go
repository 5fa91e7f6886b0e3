package names

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/sleep"
)

func TestDialFirst(t *testing.T) {
	for _, test := range []struct {
		what  string
		addrs []string // IPv6 addresses hang, and all but 127.0.0.1 refuse
		want  error
		after time.Duration
	}{
		{"the first address", []string{"127.0.0.1", "::1"}, nil, 0},
		{"after a refusal", []string{"127.0.0.2", "127.0.0.1"}, nil, 0},
		{"the other family", []string{"::1", "::2", "::3", "127.0.0.1"}, nil, attemptDelay},
		{"the first error", []string{"127.0.0.2", "::1"}, syscall.ECONNREFUSED, time.Second},
		{"the deadline", []string{"::1", "::2", "::3", "::4", "::5", "::6"}, context.DeadlineExceeded, time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			start := time.Now()
			conn, err := dialFirst(ctx, alternate(addrsOf(test.addrs...)), func(ctx context.Context, a netip.Addr) (net.Conn, error) {
				switch {
				case a.Is6():
					<-ctx.Done()
					return nil, ctx.Err()
				case a.String() != "127.0.0.1":
					return nil, syscall.ECONNREFUSED
				}
				return &net.TCPConn{}, nil
			})
			if !errors.Is(err, test.want) || (conn == nil) != (err != nil) || time.Since(start) != test.after {
				t.Errorf("%s: %v after %s, want %v after %s", test.what, err, time.Since(start), test.want, test.after)
			}
		})
	}
}

func TestDialFirst_ClosesTheLaterConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		peers := make(chan net.Conn, 2)
		_, err := dialFirst(t.Context(), addrsOf("127.0.0.1", "127.0.0.2"), func(context.Context, netip.Addr) (net.Conn, error) {
			sleep.For(t.Context(), time.Second)
			conn, peer := net.Pipe()
			peers <- peer
			return conn, nil
		})
		<-peers
		if _, readErr := (<-peers).Read(nil); err != nil || !errors.Is(readErr, io.EOF) {
			t.Errorf("dial: %v; the later connection: %v", err, readErr)
		}
	})
}

func TestDialer_ControlSeesEachAddress(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	r := Resolver{Source: func(_ context.Context, network, _ string) ([]netip.Addr, error) {
		if network != "ip4" {
			return nil, fmt.Errorf("asked for %s", network)
		}
		return addrsOf("127.0.0.2", "127.0.0.1"), nil
	}}
	defer r.Close()
	_, port, _ := net.SplitHostPort(ln.Addr().String())
	refusal := errors.New("not allowed")
	for allowed, want := range map[string]error{ln.Addr().String(): nil, "": refusal} {
		conn, err := r.Dialer(net.Dialer{Control: func(_, address string, _ syscall.RawConn) error {
			if address != allowed {
				return refusal
			}
			return nil
		}})(t.Context(), "tcp4", "a.test:"+port)
		if !errors.Is(err, want) {
			t.Errorf("with %q allowed: %v, want %v", allowed, err, want)
		}
		if err == nil {
			_ = conn.Close()
		}
	}
}
