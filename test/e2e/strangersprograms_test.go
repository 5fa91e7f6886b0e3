//go:build e2e

package e2e

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/musterhq/muster/cmd/muster/login"
	"github.com/musterhq/muster/internal/testcert"
	"github.com/musterhq/muster/internal/testregistry"
	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/ports"
)

// programClient is a TLS client that a program's settings configure. In all its texts, $PEER is the host and port of the peer, $URL its URL,
// and $DIR a directory with the files. own.pem is a certificate with its key, and ca.pem the CA that the client is given.
// $CONSUL is the URL of a registry that lists the peer as the service a.
type programClient struct {
	// args start the program. `dev` and `server` get their ports and directories from the test.
	args string
	// file is the content of $DIR/file.
	file string
	// command is run against the program until it succeeds, with input as its standard input. && separates several.
	command, input string
	// system says that the program's CAs are the system's, which SSL_CERT_FILE replaces.
	system bool
	// request says that the client needs a request to the gateway.
	request bool
	// member says that both certificates are those of a cluster's servers. $TOKEN is then a join token for the CA.
	member bool
}

func programClients(t *testing.T) map[string]programClient {
	t.Helper()
	//lint:ignore SA1019 the type of key that atrest.Generate makes
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	const (
		servers = ` --servers $PEER --servers-ca-file $DIR/ca.pem --servers-cert-file $DIR/own.pem --servers-key-file $DIR/own.pem --data-dir $DIR/data --ops-addr=`
		gateway = `gateway --http-addr= --https-addr=`
		route   = `routes: [{id: a, uri: /a, upstream: {nodes: []}, `
	)
	registry := func(kind, field string) programClient {
		return programClient{
			args: "dev --registries-file $DIR/file", file: fmt.Sprintf(`discovery: {%s: {%s: ["$URL"], ca_file: $DIR/ca.pem}}`, kind, field),
			command: "apply -", input: "routes: [{id: a, uri: /a, upstream: {service_name: a, discovery_type: " + kind + "}}]",
		}
	}
	return map[string]programClient{
		"command line": {args: "group list --addr $URL --ca-file $DIR/ca.pem"},
		"gateway":      {args: gateway + servers},
		"agent":        {args: "agent --xds-addr 127.0.0.1:0" + servers},
		"relay":        {args: "relay --xds-addr 127.0.0.1:0 --insecure" + servers},
		"join token":   {args: gateway + " --join-token $TOKEN --data-dir $DIR/data --ops-addr=", member: true},
		"raft": {
			args:   "server --raft-addr 127.0.0.1:0 --servers $PEER --servers-ca-file $DIR/ca.pem --servers-cert-file $DIR/own.pem --servers-key-file $DIR/own.pem --bootstrap=false",
			member: true,
		},
		"discovered node": {
			args: "dev --registries-file $DIR/file", file: `discovery: {consul: {servers: ["$CONSUL"], token: a}}`, system: true, request: true,
			command: "apply -", input: "routes: [{id: a, uri: /a, upstream: {service_name: a, discovery_type: consul, scheme: https, tls: {sni: localhost}}}]",
		},
		"fallback store": {args: gateway + " --servers $PEER --ops-addr= --fallback-store s3://bucket/a --fallback-store-endpoint $URL --fallback-store-ca-file $DIR/ca.pem" +
			" --fallback-store-key-file $DIR/own.pem"},
		"backup store": {args: "server --backup-store s3://bucket/a --backup-store-endpoint $URL --backup-store-ca-file $DIR/ca.pem --backup-interval 10s --backup-recipient " +
			identity.Recipient().String()},
		"audit collector": {args: "server --audit-otlp-url $URL", command: "group create a", system: true},
		"consul":          registry("consul", "servers"),
		"eureka":          registry("eureka", "host"),
		"nacos":           registry("nacos", "host"),
		"vault": {
			args: "dev --secrets-file $DIR/file", file: `managers: [{name: vault/1, groups: [default], vault: {url: "$URL", mount: kv, token_file: $DIR/key, ca_file: $DIR/ca.pem}}]`,
			command: "apply -", input: `consumers: [{username: a, plugins: {key-auth: {key: "$secret://vault/1/a/b"}}}]`,
		},
		"acme": {
			args: "dev --secrets-file $DIR/file", file: `managers: [{name: acme/ca, groups: [default], acme: {url: "$URL", accept_terms: true, names: [a.test], ca_file: $DIR/ca.pem}}]`,
			command: "apply -", input: `ssls: [{id: a, snis: [a.test], acme: ca}]`,
		},
		"single sign-on": {args: "dev --oidc-file $DIR/file", file: `{issuer: "$URL", client_id: a, ca_file: $DIR/ca.pem, roles: [{members_of: [a], role: viewer, all_groups: true}]}`},
		"discovery document": {
			args: "dev --discovery-hosts $PEER", system: true,
			command: "apply -", input: route + `plugins: {openid-connect: {bearer_only: true, use_jwks: true, client_id: a, discovery: "$URL/.well-known/openid-configuration"}}}]`,
		},
		"notifications": {
			args: "dev --rollout-webhook-hosts $PEER --gateways 2", system: true,
			command: "group update default --notify-url $URL && apply - --rollout site=1:approve", input: route + "}]",
		},
		"rollout's webhook": {
			args: "dev --rollout-webhook-hosts $PEER --gateways 2", system: true,
			command: "apply - --rollout site=1:1s;quiet=proceed,errors=off,denied=off,webhook=$URL", input: "routes: [{id: a, uri: /a, service_id: echo}]",
		},
		"lua": {
			args: "dev", system: true, request: true, command: "apply -",
			input: route + `plugins: {serverless-pre-function: {functions: ['return function() require("resty.http").new():request_uri("$URL") end']}}}]`,
		},
	}
}

// TestStrangers_ProgramsTrustNone has each client of the servers, the relay, the agent and the command line connect to a peer with a self-signed
// certificate, first with another CA and then with that of the peer.
func TestStrangers_ProgramsTrustNone(t *testing.T) {
	t.Parallel()
	peer, own := testcert.New(t, time.Hour, "stranger", "localhost"), testcert.New(t, time.Hour, "own", "localhost")
	for name, client := range programClients(t) {
		for _, trusted := range []bool{false, true} {
			t.Run(fmt.Sprint(name, "/trusted=", trusted), func(t *testing.T) {
				t.Parallel()
				peer, own := peer, own
				if client.member {
					peer, own = memberPair(t, "b"), memberPair(t, "a")
				}
				s, dir, ca := startStranger(t, peer), t.TempDir(), own.Cert
				if trusted {
					ca = peer.Cert
				}
				block, _ := pem.Decode([]byte(ca))
				token := join.Token{Authority: sha256.Sum256(block.Bytes), Servers: []string{"localhost:" + s.port}}
				expand := strings.NewReplacer("$PEER", "localhost:"+s.port, "$URL", "https://localhost:"+s.port, "$DIR", dir,
					"$TOKEN", token.String(), "$CONSUL", consulWith(t, s)).Replace
				for file, text := range map[string]string{"file": expand(client.file), "ca.pem": ca, "own.pem": own.Cert + own.Key, "key": programKey} {
					if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600); err != nil {
						t.Fatal(err)
					}
				}
				s.expect(t, name, trusted, client.start(t, dir, expand))
			})
		}
	}
}

// TestStrangers_LoginTrustsNone has the client of `muster login` connect to the provider that a server names. A real server would
// connect there itself.
func TestStrangers_LoginTrustsNone(t *testing.T) {
	t.Parallel()
	peer := testcert.New(t, time.Hour, "stranger", "localhost")
	for ca, trusted := range map[string]bool{"": false, testcert.New(t, time.Hour, "other").Cert: false, peer.Cert: true} {
		s := startStranger(t, peer)
		s.expect(t, "muster login", trusted, func() {
			_, _ = login.Begin(t.Context(), &musterv1.GetIdentityProviderResponse{Issuer: "https://localhost:" + s.port, ClientId: "a", Ca: ca})
		})
	}
}

// memberPair returns a self-signed certificate with the identity of a server.
func memberPair(t *testing.T, id string) testcert.Pair {
	t.Helper()
	pair := testcert.New(t, time.Hour, id, "localhost")
	loaded, err := tls.X509KeyPair([]byte(pair.Cert), []byte(pair.Key))
	if err != nil {
		t.Fatal(err)
	}
	template := loaded.Leaf
	template.URIs = []*url.URL{{Scheme: "spiffe", Host: "strangers.test", Path: "/server/" + id}}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, template.PublicKey, loaded.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	pair.Cert = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}))
	return pair
}

// consulWith starts a registry that lists a peer as the service a for the token a, and returns its URL.
func consulWith(t *testing.T, peer *stranger) string {
	t.Helper()
	port, _ := strconv.Atoi(peer.port)
	consul := testregistry.NewConsul()
	consul.Grant("a", testregistry.Rights{Nodes: true, Services: []string{"a"}})
	consul.Set("a", testregistry.ConsulInstance{NodeAddress: "127.0.0.1", Port: port})
	server := httptest.NewServer(consul)
	t.Cleanup(server.Close)
	return server.URL
}

const programKey = "key-of-the-strangers-test"

// start runs the program until the test ends, and returns what provokes it to connect.
func (c programClient) start(t *testing.T, dir string, expand func(string) string) (provoke func()) {
	t.Helper()
	const adminPort, httpPort = 7443, 9080
	offset, err := ports.Offset(adminPort, 7943, httpPort, 9443, 7085, 7180, 9081, 9444, 7086)
	if err != nil {
		t.Fatal(err)
	}
	args, admin := strings.Fields(expand(c.args)), loopback(adminPort+offset)
	switch args[0] {
	case "dev":
		args = append(args, "--data-dir", filepath.Join(dir, "data"), "--listen-offset", strconv.Itoa(offset), "--api-key", programKey)
	case "server":
		args = slices.Insert(args, 1, "--data-dir", filepath.Join(dir, "data"), "--server-id", "a", "--bootstrap", "--insecure",
			"--admin-addr", admin, "--xds-addr", "127.0.0.1:0", "--raft-addr=", "--ops-addr=") // the client's own flags win
	}
	env := []string{"HOME=" + dir, "MUSTER_API_KEY=" + programKey, "AWS_ACCESS_KEY_ID=a", "AWS_SECRET_ACCESS_KEY=b"}
	if c.system {
		env = append(env, "SSL_CERT_FILE="+filepath.Join(dir, "ca.pem"))
	}
	program, err := control.StartWith(muster, env, args...)
	if err != nil {
		t.Fatal(err)
	}
	var output []byte
	t.Cleanup(func() {
		program.Kill()
		if t.Failed() {
			t.Logf("the program said:\n%s\nthe command said:\n%s", program.Output(), output)
		}
	})
	gateway := &plane{}
	gateway.gate.HTTP = loopback(httpPort + offset)
	commands := strings.Split(c.command, " && ")
	return func() {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		for ; c.command != "" && len(commands) > 0; commands = commands[1:] {
			command := exec.CommandContext(ctx, muster, append(strings.Fields(expand(commands[0])), "--addr", "http://"+admin)...)
			command.Env, command.Stdin = env, strings.NewReader(expand(c.input))
			var err error
			if output, err = command.CombinedOutput(); err != nil { // many fail, since the peer speaks no protocol
				return
			}
		}
		if c.request {
			_, _, _ = gateway.get(ctx, "a.test/a")
		}
	}
}
