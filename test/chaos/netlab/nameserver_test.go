package netlab

import (
	"context"
	"errors"
	"net"
	"slices"
	"testing"
	"time"
)

func TestNameServer_RespondsUnlessSilent(t *testing.T) {
	zone := &Zone{}
	zone.Set("a.test", "192.0.2.1")
	server, err := NewNameServer("127.0.0.1:0", zone)
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	resolver := &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("udp", server.conn.LocalAddr().String())
	}}
	if got, err := resolver.LookupHost(t.Context(), "a.test."); err != nil || !slices.Equal(got, []string{"192.0.2.1"}) {
		t.Errorf("a known name has %v, %v", got, err)
	}
	_, err = resolver.LookupHost(t.Context(), "b.test.")
	if dns, ok := errors.AsType[*net.DNSError](err); !ok || !dns.IsNotFound {
		t.Errorf("an unknown name: %v", err)
	}
	server.Silent.Store(true)
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if got, err := resolver.LookupHost(ctx, "a.test."); err == nil {
		t.Errorf("a silent server responded with %v", got)
	}
}
