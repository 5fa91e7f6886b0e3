//go:build e2e

package e2e

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testdns"
)

// nodeAt serves its own IP address on port 8000.
func nodeAt(t *testing.T, ip string) {
	t.Helper()
	ln, err := net.Listen("tcp", ip+":8000")
	if err != nil {
		t.Fatal(err)
	}
	handler := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, ip) })
	node := &httptest.Server{Listener: ln, Config: &http.Server{Handler: handler}}
	node.Start()
	t.Cleanup(node.Close)
}

// awaitNode waits until a path leads to the node at an IP address, on every data plane.
func awaitNode(t *testing.T, planes []*plane, path, ip string) {
	t.Helper()
	for _, p := range planes {
		if err := eventually(t.Context(), 50*time.Second, func() error {
			status, body, err := p.get(t.Context(), "shop.test"+path)
			if err == nil && body != ip {
				err = fmt.Errorf("status %d from %q, want the node at %s", status, body, ip)
			}
			return err
		}); err != nil {
			t.Fatalf("%s: %s: %v", p.name, path, err)
		}
	}
}

const namedRoutes = `routes:
- {id: ip, uri: /ip, upstream: {nodes: {'127.0.0.1:8000': 1}}}
- {id: name, uri: /name, upstream: {nodes: {'orders.test:8000': 1}}}
`

// startWithRoutes starts two nodes, and then data planes for a configuration.
func startWithRoutes(t *testing.T, config string) []*plane {
	t.Helper()
	nodeAt(t, "127.0.0.1")
	nodeAt(t, "127.0.0.2")
	const group = withAgents + "names"
	s := newSiteHere(t)
	s.group(t, group)
	if _, err := s.sync(t.Context(), group, config); err != nil {
		t.Fatal(err)
	}
	return s.planes(t, group)
}

func TestNames_DataPlanesStartWhileDNSIsSilent(t *testing.T) {
	if !testdns.Enter(t, builtVariable+"="+muster) {
		return
	}
	server := testdns.Start(t, "127.0.0.51", testdns.Silent)
	testdns.Configure(t, server)
	config := namedRoutes
	for i := range 200 {
		config += fmt.Sprintf("- {id: r%[1]d, uri: /r%[1]d, upstream: {nodes: {'r%[1]d.test:8000': 1}}}\n", i)
	}
	planes := startWithRoutes(t, config)
	awaitNode(t, planes, "/ip", "127.0.0.1")
	server.Set(testdns.Only("orders.test", "127.0.0.2"))
	awaitNode(t, planes, "/name", "127.0.0.2")
}

func TestNames_CommandLineOutlastsADeadFirstNameServer(t *testing.T) {
	if !testdns.Enter(t, builtVariable+"="+muster) {
		return
	}
	testdns.Configure(t, testdns.Start(t, "127.0.0.51", testdns.Silent), testdns.Start(t, "127.0.0.52", testdns.Only("cp.test", "127.0.0.1")))
	s := newSite(t, 0)
	_, port, _ := net.SplitHostPort(s.AdminAddrs[0])
	// With the system's timeouts, the search domains alone take 25 seconds.
	cmd := exec.CommandContext(t.Context(), muster, "group", "list", "--addr", "http://cp.test:"+port, "--insecure", "--request-timeout", "15s")
	cmd.Env = append(os.Environ(), "MUSTER_API_KEY="+s.Key, "XDG_CONFIG_HOME="+t.TempDir())
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "default") {
		t.Errorf("%v: %s", err, out)
	}
}

func TestNames_DataPlanesFollowAReplacedNameServer(t *testing.T) {
	if !testdns.Enter(t, builtVariable+"="+muster) {
		return
	}
	old := testdns.Start(t, "127.0.0.51", testdns.Only("orders.test", "127.0.0.1"))
	testdns.Configure(t, old)
	planes := startWithRoutes(t, namedRoutes)
	awaitNode(t, planes, "/name", "127.0.0.1")
	old.Set(testdns.Silent)
	testdns.Configure(t, testdns.Start(t, "127.0.0.52", testdns.Only("orders.test", "127.0.0.2")))
	awaitNode(t, planes, "/name", "127.0.0.2")
}

func TestNames_DataPlanesAndPluginsOutlastADeadFirstNameServer(t *testing.T) {
	if !testdns.Enter(t, builtVariable+"="+muster) {
		return
	}
	second := testdns.Start(t, "127.0.0.52", testdns.Only("orders.test", "127.0.0.1"))
	testdns.Configure(t, testdns.Start(t, "127.0.0.51", testdns.Silent), second)
	planes := startWithRoutes(t, namedRoutes+
		"- {id: opa, uri: /opa, upstream: {nodes: {'127.0.0.1:8000': 1}}, plugins: {opa: {host: 'http://orders.test:8181', policy: p}}}\n"+
		"- {id: auth, uri: /auth, upstream: {nodes: {'127.0.0.1:8000': 1}}, plugins: {forward-auth: {uri: 'http://orders.test:8000/'}}}\n")
	ln, err := net.Listen("tcp", "127.0.0.1:8181")
	if err != nil {
		t.Fatal(err)
	}
	allow := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, `{"result":{"allow":true}}`) })
	opa := &httptest.Server{Listener: ln, Config: &http.Server{Handler: allow}}
	opa.Start()
	defer opa.Close()
	for _, path := range []string{"/name", "/opa", "/auth"} {
		awaitNode(t, planes, path, "127.0.0.1")
	}
	second.Set(testdns.Only("orders.test", "127.0.0.2"))
	awaitNode(t, planes, "/name", "127.0.0.2")
}

func TestNames_ReloadIsRefusedWhileItWouldLoseAddresses(t *testing.T) {
	if !testdns.Enter(t, builtVariable+"="+muster) {
		return
	}
	working := testdns.Only("orders.test", "127.0.0.2")
	server := testdns.Start(t, "127.0.0.51", working)
	testdns.Configure(t, server)
	nodeAt(t, "127.0.0.2")
	r := newRestarted(t, muster)
	r.launch(nil)
	r.run(namedRoutes+"- {id: never, uri: /never, upstream: {nodes: {'never.test:8000': 1}}}\n", "apply", "-g", "shop", "-f", "-")
	reachesNode := func() error {
		body, err := fetchOnce("http://" + r.http + "/name")
		return errors.Join(err, unless(body == "127.0.0.2", body))
	}
	r.await("the name is resolved", reachesNode)
	server.Stop()
	r.refused("cannot resolve orders.test")
	r.check(reachesNode())
	testdns.Start(t, "127.0.0.51", working)
	r.restart()
	r.check(reachesNode())
}
