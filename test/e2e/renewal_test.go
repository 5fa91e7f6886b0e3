//go:build e2e

package e2e

import (
	"context"
	"net/url"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/envoy"
	"github.com/musterhq/muster/test/e2e/pki"
	"github.com/musterhq/muster/test/e2e/ports"
)

// TestEnvoy_UsesItsRenewedCertificate gives an Envoy a short-lived certificate and renews it in
// time. When the first expires, the server ends the connection, and the Envoy reconnects with
// the second without a restart.
func TestEnvoy_UsesItsRenewedCertificate(t *testing.T) {
	t.Parallel()
	const life = 45 * time.Second // in which a busy machine starts the Envoys
	var which []envoy.Binary
	for _, b := range envoys {
		if !b.SotW && !b.PerType {
			which = append(which, b)
		}
	}
	c := newRolling(t)
	// The server also accepts certificates of the test's authority, which can be short-lived.
	ca, err := os.OpenFile(c.path("ca.pem"), os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := ca.WriteString(authority.CertPEM); err != nil {
		t.Fatal(err)
	}
	if err := ca.Close(); err != nil {
		t.Fatal(err)
	}
	c.first()
	ready, cancel := context.WithTimeout(c.as(t.Context()), 2*time.Minute)
	defer cancel()
	for {
		_, err := c.clients[0].CreateGroup(ready, &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: "default"}}, grpc.WaitForReady(true))
		if err == nil {
			break
		}
		if ready.Err() != nil {
			t.Fatal(err)
		}
		time.Sleep(50 * time.Millisecond)
	}
	write := func(id string, leaf *pki.Leaf) {
		t.Helper()
		for name, text := range map[string]string{id + ".key": leaf.KeyPEM, id + ".pem": leaf.CertPEM} {
			if err := os.WriteFile(c.path(name+".new"), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		for _, name := range []string{id + ".key", id + ".pem"} { // the key first
			if err := os.Rename(c.path(name+".new"), c.path(name)); err != nil {
				t.Fatal(err)
			}
		}
	}
	issue := func(id string, life time.Duration) {
		t.Helper()
		leaf, err := authority.Brief(id, life, &url.URL{Scheme: "spiffe", Host: "example.org", Path: "/group/default/node/" + id})
		if err != nil {
			t.Fatal(err)
		}
		write(id, leaf)
	}
	const closedByServer = "^cluster.muster_xds.upstream_cx_destroy_remote$"
	planes, ended := map[string]*envoy.Process{}, map[string]int64{}
	var expires time.Time // the last of the first certificates
	for _, b := range which {
		id := "envoy-" + b.Version
		issue(id, life)
		expires = time.Now().Add(life)
		admin, err := ports.Free()
		if err != nil {
			t.Fatal(err)
		}
		http, err := ports.Free()
		if err != nil {
			t.Fatal(err)
		}
		bootstrap, err := exec.CommandContext(t.Context(), muster, "bootstrap", "envoy", "--group", "default", "--node-id", id, "--servers", c.xds[0],
			"--admin-port", strconv.Itoa(admin), "--http-addr", loopback(http),
			"--servers-ca-file", c.path("ca.pem"), "--servers-cert-file", c.path(id+".pem"), "--servers-key-file", c.path(id+".key"), "--sds-dir", c.path("sds-"+id)).Output()
		if err != nil {
			t.Fatal(err)
		}
		p, err := envoy.Start(t.Context(), envoy.Config{Binary: b, Bootstrap: bootstrap, Admin: loopback(admin), Dir: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			p.Stop()
			if t.Failed() {
				t.Logf("%s said:\n%s", id, p.LogTail(3000))
			}
		})
		planes[id] = p
		if ended[id], err = p.Sum(t.Context(), closedByServer); err != nil {
			t.Fatal(err)
		}
	}
	commit := func(name string) {
		t.Helper()
		ctx, cancel := context.WithTimeout(c.as(t.Context()), 30*time.Second)
		defer cancel()
		if _, err := c.clients[0].Commit(ctx, &musterv1.CommitRequest{Group: "default", Changes: []*musterv1.Change{
			service(&musterv1.Service{Id: name, Name: name, Upstream: &musterv1.Upstream{Nodes: []*musterv1.Node{{Host: "127.0.0.1", Port: 1}}}}),
			routeOf(name, "/"+name),
		}}); err != nil {
			t.Fatal(err)
		}
		for id, p := range planes {
			if err := p.Until(t.Context(), 30*time.Second, "it has no cluster of "+name, func() bool {
				body, err := p.Get(t.Context(), "/clusters")
				return err == nil && strings.Contains(string(body), "service/"+name+"::")
			}); err != nil {
				t.Fatalf("%s: %v", id, err)
			}
		}
	}
	commit("before")
	for id := range planes {
		issue(id, time.Hour)
	}
	time.Sleep(time.Until(expires))
	for id, p := range planes {
		if err := p.Until(t.Context(), 30*time.Second, "the server has not ended the connection of the first certificate", func() bool {
			n, err := p.Sum(t.Context(), closedByServer)
			return err == nil && n > ended[id]
		}); err != nil {
			t.Fatalf("%s: %v", id, err)
		}
	}
	commit("after")
}
