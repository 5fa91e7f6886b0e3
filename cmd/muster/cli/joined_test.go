package cli

import (
	"encoding/pem"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/join"
	"github.com/musterhq/muster/relay"
)

// serverWithCA starts server a with a CA that the test has too, and creates the default group.
func (m *machine) serverWithCA() (ca *join.Authority, flags []string, stop func() int) {
	m.t.Helper()
	ca, err := join.NewAuthority("muster", time.Now().Add(-24*time.Hour))
	m.must(err)
	kept, err := ca.Kept()
	m.must(err)
	m.write("ca.pem", string(ca.PEM())+string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: kept.GetKey()})))
	flags = []string{"--authority-cert-file", "ca.pem", "--authority-key-file", "ca.pem", "--xds-addr", m.freeAddr()}
	_, stop = m.server(flags...)
	m.storeSecret()
	return ca, flags, stop
}

// expire replaces the certificate in a data directory with an expired one of the same holder.
func (m *machine) expire(ca *join.Authority, dir string) {
	m.t.Helper()
	dir = filepath.Join(m.dir, dir, "tls")
	id, err := join.Read(dir)
	m.must(err)
	_, err = ca.Provide(dir, id.Subject(), time.Now().Add(-time.Hour), 20*time.Second)
	m.must(err)
}

func TestJoined_StartsFromDiskWhateverTheCertificate(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	ca, flags, stopServer := m.serverWithCA()
	token := []string{"--join-token", m.token("data-plane")}
	faults := map[string]func(dir string){
		"expired": func(dir string) { m.expire(ca, dir) },
		"damaged": func(dir string) { m.write(dir+"/tls/identity.pem", "x") },
		"no-ca":   func(dir string) { m.write(dir+"/tls/ca.pem", "") },
		"absent":  func(dir string) { m.must(os.RemoveAll(filepath.Join(m.dir, dir, "tls"))) },
	}
	agent := []string{"agent", "--node-id", "agent", "--data-dir", "agent", "--xds-addr", "127.0.0.1:0", token[0], token[1]}
	said, stops := map[string]*lines{}, []func() int{stopServer}
	for id := range faults {
		_, stop := m.gateway(id, m.xds, token...)
		stops = append(stops, stop)
	}
	_, first, stopAgent := background(t, m.dir, nil, agent...)
	m.change(len(faults))
	first.await(t, "xDS stream opened")
	for relay.LastCachedGroup(filepath.Join(m.dir, "agent")) == "" {
		m.change(len(faults))
	}
	for _, stop := range append(stops, stopAgent) {
		stop()
	}

	for id, fault := range faults {
		fault(id)
		said[id], _ = m.gateway(id, m.xds, token...)
	}
	faults["absent"]("agent")
	_, said["agent"], _ = background(t, m.dir, nil, agent...)
	for _, l := range said {
		l.await(t, "last known good configuration in service")
	}
	m.server(flags...)
	m.change(len(faults))
	said["agent"].await(t, "control stream open")
}

func TestJoined_StartsFromDiskWithoutAddresses(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.server()
	m.storeSecret()
	addr, _, stopRelay := m.relay("r", m.xds, "--join-token", m.token("relay"))
	_, stop := m.gateway("g", addr, "--join-token", m.token("data-plane"))
	m.change(1)
	stop()
	stopRelay()
	for dir, args := range map[string][]string{
		"g": {"gateway", "--node-id", "g", "--data-dir", "g", "--http-addr", "127.0.0.1:0", "--https-addr", "", "--ops-addr", ""},
		"r": {"relay", "--relay-id", "r", "--data-dir", "r", "--xds-addr", "127.0.0.1:0"},
	} {
		m.write(dir+"/tls/cluster.json", "{")
		_, said, _ := background(t, m.dir, nil, args...)
		said.await(t, "cluster.json is missing or damaged")
		said.await(t, "last known good configuration in service")
	}
}

func TestCertificateReadmit_BringsBackASiteBehindARelay(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	ca, _, _ := m.serverWithCA()
	addr, planes := m.freeAddr(), m.token("data-plane")
	_, relay, stopRelay := m.relay("north", m.xds, "--xds-addr", addr, "--join-token", m.token("relay"))
	relay.await(t, "control stream open")
	_, stopKept := m.gateway("kept", addr, "--join-token", planes)
	_, stopStolen := m.gateway("stolen", addr, "--join-token", planes)
	m.change(2)
	stopKept()
	stopStolen()
	stopRelay()
	for _, dir := range []string{"north", "kept", "stolen"} {
		m.expire(ca, dir)
	}
	m.says(0, "", "certificate", "revoke", "data-plane/stolen")

	_, relay, _ = background(t, m.dir, nil, "relay", "--relay-id", "north", "--data-dir", "north", "--xds-addr", addr)
	kept, _ := m.gateway("kept", addr)
	stolen, _ := m.gateway("stolen", addr, "--join-token", planes)
	relay.await(t, "muster certificate readmit relay/north")
	m.says(0, "can be renewed until", "certificate", "readmit", "relay/north")
	kept.await(t, "muster certificate readmit data-plane/kept -g default")
	m.says(0, "stay revoked", "certificate", "readmit", "data-plane/stolen")
	m.says(0, "can be renewed until", "certificate", "readmit", "--all")
	m.change(1)
	stolen.await(t, "was revoked on .*was revoked after the join token was created")
	if regexp.MustCompile("learned the addresses|certificate renewed").MatchString(stolen.String()) {
		t.Errorf("the revoked gateway logged:\n%s", stolen)
	}
	m.soon("readmitted", "audit", "-g", "default", "--action", "sign-certificate")
	m.says(0, "has ended", "certificate", "readmit", "--all", "--ttl", "0")
	m.says(cmdline.ExitInvalid, "renews its own", "certificate", "readmit", "server/a")
	m.says(cmdline.ExitInvalid, "30 days", "certificate", "readmit", "--all", "--ttl", "721h")

	m.vars["MUSTER_API_KEY"] = regexp.MustCompile(`mst-\S+`).FindString(m.says(0, "mst-", "api-key", "create", "tenant", "--role", "admin", "--group", "default"))
	m.says(cmdline.ExitDenied, "", "certificate", "readmit", "relay/north")
	m.says(0, "", "certificate", "readmit", "data-plane/kept")
}

func TestJoined_LearnsAServerThatIsAddedLater(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	raft, xds := m.freeAddr(), m.freeAddr()
	_, stopFirst := m.server("--raft-addr", raft, "--promote-after", "1h")
	m.storeSecret()
	gateway, stop := m.gateway("g", m.xds, "--join-token", m.token("data-plane", "--uses", "1"))
	_, relay, _ := m.relay("r", m.xds, "--join-token", m.token("relay"))
	m.change(1)
	_, second, _ := background(t, m.dir, nil, serverArgs("--server-id", "b", "--data-dir", "b", "--bootstrap=false",
		"--raft-addr", m.freeAddr(), "--xds-addr", xds, "--servers", raft, "--join-token", m.token("server"))...)
	second.await(t, "ready=true")
	gateway.await(t, "learned the addresses.*"+xds)
	relay.await(t, "learned the addresses.*"+xds)
	m.says(0, xds, "join-token", "create", "--for", "relay")

	stop()
	stopFirst()
	_, gateway, _ = background(t, m.dir, nil, "gateway", "--node-id", "g", "--data-dir", "g", "--http-addr", "127.0.0.1:0", "--https-addr", "", "--ops-addr", "")
	gateway.await(t, "xDS stream opened.*"+xds)
	relay.await(t, "control stream open.*"+xds)
}

func TestFallbackStore_IsNotWrittenWithoutAKey(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	s3, err := fakeS3()
	m.must(err)
	t.Cleanup(s3.Close)
	m.serverWithCA()
	keys := map[string]string{"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}
	for role, args := range map[string][]string{
		"relay":      {"relay", "--data-dir", "r", "--xds-addr", "127.0.0.1:0", "--groups", "default"},
		"data-plane": gatewayArgs("g", m.xds, "--fallback-store-write"),
	} {
		_, said, _ := background(t, m.dir, keys, append(args, "--join-token", m.token(role),
			"--fallback-store", "s3://edge-config/prod", "--fallback-store-endpoint", s3.URL, "--insecure")...)
		said.await(t, "cannot write to the fallback store.*set fallback_store_key_file, or fallback_store_plaintext")
	}
	testwait.Until(t, "the status names both writers", func() bool {
		_, stdout, stderr := run(t, m.dir, m.vars, "dp", "status")
		return strings.Count(stdout+stderr, "fallback-store ") == 2
	})
	at, err := openFakeS3(s3.URL)
	m.must(err)
	defer at.Close()
	if objects, err := at.List(t.Context(), ""); err != nil || len(objects) > 0 {
		t.Errorf("the bucket has %v, %v", objects, err)
	}
}

func TestJoined_NewSiteStartsFromTheFallbackStore(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	s3, err := fakeS3()
	m.must(err)
	t.Cleanup(s3.Close)
	_, flags, stopServer := m.serverWithCA()
	m.says(0, "", "group", "create", "site") // not before default, or the mistaken token would refuse it as an earlier group
	keys := map[string]string{"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}
	start := func(token string, args ...string) (*lines, func() int) {
		_, said, stop := background(t, m.dir, keys, append(args, "--join-token", token,
			"--fallback-store", "s3://edge-config/prod", "--fallback-store-endpoint", s3.URL, "--insecure")...)
		return said, stop
	}
	writer, stopWriter := start(m.token("relay"), "relay", "--data-dir", "r", "--xds-addr", "127.0.0.1:0", "--groups", "site", "--fallback-store-plaintext")
	writer.await(t, "configuration written to the fallback store")
	token, wrong := m.token("data-plane", "-g", "site"), m.token("data-plane")
	stopWriter()
	stopServer()

	gateway, _ := start(token, gatewayArgs("g", m.xds, "-g", "site")...)
	agent, _ := start(token, "agent", "--node-id", "e", "--data-dir", "e", "--xds-addr", "127.0.0.1:0", "-g", "site")
	mistaken, _ := start(wrong, gatewayArgs("h", m.xds, "-g", "site")...)
	for _, said := range []*lines{gateway, agent, mistaken} {
		said.await(t, "last known good configuration in service")
	}
	m.server(flags...)
	gateway.await(t, "xDS stream opened")
	agent.await(t, "control stream open")
	mistaken.await(t, "is for group default, but this process started with group site")
}
