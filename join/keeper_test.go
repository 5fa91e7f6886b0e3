package join

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"math"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func peerAt(ca *Authority, path, address string) *peer.Peer {
	return &peer.Peer{
		Addr:     net.TCPAddrFromAddrPort(netip.MustParseAddrPort(address)),
		AuthInfo: credentials.TLSInfo{State: tls.ConnectionState{PeerCertificates: []*x509.Certificate{sign(ca, domain+path).Leaf}}},
	}
}

// announcement returns a message with members given as id=address.
func announcement(authorities []byte, version uint64, members string) *musterv1.WatchClusterResponse {
	info := &musterv1.ClusterInfo{Authorities: authorities, AuthoritiesVersion: version}
	for member := range strings.FieldsSeq(members) {
		id, address, _ := strings.Cut(member, "=")
		info.Servers = append(info.Servers, &musterv1.ClusterServer{Id: id, XdsAddress: address})
	}
	return &musterv1.WatchClusterResponse{Cluster: info}
}

func storedKeeper(t *testing.T, ca *Authority, issued time.Time, servers ...string) *Keeper {
	dir := t.TempDir()
	must(ca.Provide(dir, Subject{Role: relay, ID: "r"}, issued, time.Hour))
	return must(OpenKeeper(KeeperConfig{Dir: dir, Role: relay, ID: "r", Servers: servers}))
}

func TestKeeper_LearnsServers(t *testing.T) {
	ca := newCA()
	k := storedKeeper(t, ca, time.Now(), "lb:1")
	fromServer, fromRelay := peerAt(ca, "/server/a", "192.0.2.1:1"), peerAt(ca, "/relay/s", "192.0.2.1:1")
	for _, c := range []struct {
		name, members string
		from          *peer.Peer
		authorities   []byte
		want          string
	}{
		{"from a relay", "a=a:1", fromRelay, ca.PEM(), "lb:1"},
		{"from another cluster", "a=a:1", fromServer, newCA().PEM(), "lb:1"},
		{"from a server", "a=a:1 b=b:1 c=lb:1", fromServer, ca.PEM(), "lb:1 a:1 b:1"},
		{"from a server that does not know all yet", "a=a:1 b=", fromServer, ca.PEM(), "lb:1 a:1 b:1"},
		{"from a server that is starting", "", fromServer, ca.PEM(), "lb:1 a:1 b:1"},
		{"one replaced, one moved", "b=b:2 d=d:1", fromServer, ca.PEM(), "lb:1 b:2 d:1"},
		{"loopback of another machine", "b=b:2 e=127.0.0.1:1", fromServer, ca.PEM(), "lb:1 b:2"},
		{"loopback of this machine", "b=b:2 e=127.0.0.1:1", peerAt(ca, "/server/b", "127.0.0.1:2"), ca.PEM(), "lb:1 b:2 127.0.0.1:1"},
	} {
		if err := k.learn(announcement(c.authorities, 0, c.members), c.from); err != nil {
			t.Fatal(err)
		}
		restarted := must(OpenKeeper(KeeperConfig{Dir: k.cfg.Dir, Role: relay, ID: "r"}))
		if got := strings.Join(k.Servers(), " "); got != c.want || !slices.Equal(restarted.Servers(), k.Servers()) {
			t.Errorf("%s: %s, after a restart %v; want %s", c.name, got, restarted.Servers(), c.want)
		}
	}
	if passed := k.Cluster().GetCluster(); len(passed.GetServers()) > 0 || !bytes.Equal(passed.GetAuthorities(), ca.PEM()) {
		t.Errorf("a relay would pass on %v", passed)
	}
}

func TestStoredCluster_ConfiguredWith(t *testing.T) {
	stored := storedCluster{Configured: []string{"lb:1", "relay:1"}, Learned: map[string]string{"a": "a:1", "b": "b:1"}}
	for configured, want := range map[string]string{
		"":                 "lb:1 relay:1 a:1 b:1",
		"lb:1 relay:1 x:1": "lb:1 relay:1 x:1 a:1 b:1",
		"b:1":              "b:1 a:1",
		"relay:1":          "relay:1",
	} {
		if got := strings.Join(stored.configuredWith(strings.Fields(configured)).addresses(), " "); got != want {
			t.Errorf("%q: %s, want %s", configured, got, want)
		}
	}
}

func TestKeeper_FollowsTheCAs(t *testing.T) {
	old, next := newCA(), newCA()
	both := slices.Concat(next.PEM(), old.PEM())
	k := storedKeeper(t, old, time.Now().Add(-10*time.Minute), "a:1")
	from, version := peerAt(old, "/relay/s", "192.0.2.1:1"), uint64(time.Now().Add(-5*time.Minute).UnixNano())
	expect := func(step string, err error, due bool) {
		t.Helper()
		if err != nil || !bytes.Equal(must(Read(k.cfg.Dir)).authorities, both) || (k.untilDue() <= 0) != due {
			t.Fatalf("%s: error %v, renewal in %s, trusts\n%s", step, err, k.untilDue(), k.Identity().authorities)
		}
		if err := handshake(must(k.TLS()), sign(next, domain+"/server/a"), 0); err != nil {
			t.Fatalf("%s: %v", step, err)
		}
	}
	certificate := func(ca *Authority, authorities []byte) *Identity {
		return must(parse(identityPEM(sign(ca, domain+"/relay/r", func(c *x509.Certificate) { c.NotBefore = time.Now().Add(-clockSkew) })), authorities))
	}
	expect("a new CA", k.learn(announcement(both, version, ""), from), true)
	expect("a stale sender", k.learn(announcement(old.PEM(), 0, ""), from), true)
	expect("a renewal at a stale server", k.adopt(certificate(old, old.PEM()), nil, from, false), true)
	expect("a renewal", k.adopt(certificate(next, both), &musterv1.ClusterInfo{AuthoritiesVersion: version}, from, false), false)
	expect("a renewal at a rebuilt cluster", k.adopt(certificate(next, next.PEM()), nil, from, false), false)
	expect("a rebuilt cluster", k.learn(announcement(next.PEM(), 0, ""), from), false)
	if err := k.learn(announcement(next.PEM(), version+1, ""), from); err != nil || handshake(must(k.TLS()), sign(old, domain+"/server/a"), 0) == nil {
		t.Errorf("the retired CA is still trusted; error %v", err)
	}
	expect("a new token", k.adopt(certificate(old, both), nil, from, true), false)
}

func TestKeeper_AHugeVersionDoesNotBlockLaterCAs(t *testing.T) {
	ca, forged := newCA(), newCA()
	from, huge := peerAt(ca, "/relay/s", "192.0.2.1:1"), announcement(slices.Concat(ca.PEM(), forged.PEM()), math.MaxUint64, "")
	renewed := must(parse(identityPEM(sign(ca, domain+"/relay/r")), huge.GetCluster().GetAuthorities()))
	for name, push := range map[string]func(*Keeper) error{
		"a watch":   func(k *Keeper) error { return k.learn(huge, from) },
		"a renewal": func(k *Keeper) error { return k.adopt(renewed, huge.GetCluster(), from, false) },
		"a join":    func(k *Keeper) error { return k.adopt(renewed, huge.GetCluster(), from, true) },
	} {
		k := storedKeeper(t, ca, time.Now(), "a:1")
		if err := push(k); err != nil {
			t.Fatal(err)
		}
		k = must(OpenKeeper(k.cfg))
		later := uint64(time.Now().Add(clockSkew + time.Second).UnixNano())
		if err := k.learn(announcement(ca.PEM(), later, ""), from); err != nil || !bytes.Equal(k.Identity().authorities, ca.PEM()) {
			t.Errorf("%s: the forged CA is still trusted; error %v", name, err)
		}
	}
}

func TestKeeper_WithoutAddresses(t *testing.T) {
	k := storedKeeper(t, newCA(), time.Now())
	if err := k.Renew(t.Context()); !errors.Is(err, errNoServers) {
		t.Errorf("Renew: %v", err)
	}
	if _, err := NewKeeper(t.Context(), k.cfg); !errors.Is(err, errNoServers) {
		t.Errorf("NewKeeper: %v", err)
	}
}

func TestKeeper_Await(t *testing.T) {
	t.Parallel()
	ca := newCA()
	answers := func(codes ...codes.Code) string {
		var calls atomic.Int32
		return serveJoin(t, ca, func(*musterv1.JoinResponse) error {
			return status.Error(codes[min(int(calls.Add(1)), len(codes))-1], "no")
		})
	}
	for name, c := range map[string]struct {
		servers []string
		joins   bool
	}{
		"a server that is starting":      {[]string{answers(codes.FailedPrecondition, codes.OK)}, true},
		"one of two refuses":             {[]string{answers(codes.PermissionDenied), answers(codes.OK)}, true},
		"one refuses, the other is down": {[]string{answers(codes.Unavailable), answers(codes.PermissionDenied)}, false},
		"another cluster":                {[]string{serveJoin(t, newCA(), nil)}, false},
	} {
		k := must(OpenKeeper(KeeperConfig{Dir: t.TempDir(), Role: relay, ID: "r", Token: NewToken(ca, c.servers).String()}))
		if err := k.Await(t.Context()); (err == nil) != c.joins || (k.Identity() != nil) != c.joins {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestKeeper_RenewsWithoutADisk(t *testing.T) {
	ca := newCA()
	k := storedKeeper(t, ca, time.Now().Add(-2*time.Hour), serveJoin(t, ca, func(*musterv1.JoinResponse) error { return nil }))
	if err := os.RemoveAll(k.cfg.Dir); err != nil {
		t.Fatal(err)
	}
	writeFile(t, filepath.Clean(k.cfg.Dir), nil)
	if err := k.Renew(t.Context()); err == nil || k.Identity().expired() {
		t.Errorf("error %v; the certificate expires on %s", err, k.Identity().Expires())
	}
}
