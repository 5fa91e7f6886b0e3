package chart

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/auth"
)

// namespace is a release with one server, and the part of the Kubernetes API that holds its Secrets.
type namespace struct {
	t       *testing.T
	release Release
	secrets *Secrets
	conn    *grpc.ClientConn
	admin   context.Context

	mu      sync.Mutex
	stored  map[string]data
	patches int
}

func newNamespace(t *testing.T) *namespace {
	n := &namespace{t: t, stored: map[string]data{}, release: Release{
		Name: "m", XDS: []string{"a:7943"}, Metrics: true, Gate: "one", Groups: map[string]Group{"edge": {Ingress: true, ImageTag: "v1", Direct: true}},
	}}
	api := httptest.NewServer(n)
	t.Cleanup(api.Close)
	n.secrets = &Secrets{url: api.URL, namespace: "muster", client: api.Client()}
	_, err1 := n.secrets.add(t.Context(), "m-authority", n.release.authority)
	_, err2 := n.secrets.add(t.Context(), "m-keys", serverKeys)
	n.check(errors.Join(err1, err2))
	n.startServer()
	return n
}

func (n *namespace) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	n.mu.Lock()
	defer n.mu.Unlock()
	name := path.Base(r.URL.Path)
	now := secret{Data: maps.Clone(n.stored[name])}
	if r.Method == http.MethodPatch {
		n.patches++
		if err := json.NewDecoder(r.Body).Decode(&now); err != nil {
			n.t.Error(err)
		}
		maps.DeleteFunc(now.Data, func(_ string, value []byte) bool { return value == nil })
		n.stored[name] = now.Data
	}
	_ = json.NewEncoder(w).Encode(now)
}

func (n *namespace) entry(secret, key string) []byte {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.stored["m-"+secret][key]
}

func (n *namespace) check(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// startServer makes a server with an empty volume the release's.
func (n *namespace) startServer() {
	ca := filepath.Join(n.t.TempDir(), "ca.pem")
	n.check(os.WriteFile(ca, append(n.entry("authority", "tls.crt"), n.entry("authority", "tls.key")...), 0o600))
	key := n.entry("keys", "api-key")
	srv, err := server.New(server.Config{
		ServerID: "m-server-0", DataDir: n.t.TempDir(), Bootstrap: true, AdminAddr: "127.0.0.1:0", XDSAddr: "127.0.0.1:0",
		AuthorityCertFile: ca, AuthorityKeyFile: ca, Keys: auth.NewKeys(auth.NewKey("helm", auth.RoleAdmin, string(key))),
		Logger: slog.New(slog.DiscardHandler),
	})
	n.check(err)
	var running sync.WaitGroup
	n.t.Cleanup(running.Wait)
	running.Go(func() { _ = srv.Run(n.t.Context()) }) // if it fails, so does the job
	n.release.Admin, n.admin = srv.AdminAddr().String(), withKey(n.t.Context(), key)
	conn, err := grpc.NewClient(n.release.Admin, grpc.WithTransportCredentials(credentials.NewTLS(trusting(n.entry("authority", "tls.crt")))))
	n.check(err)
	n.t.Cleanup(func() { _ = conn.Close() })
	n.conn = conn
}

// run runs the job, and returns how often it has changed a Secret.
func (n *namespace) run() int {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), 2*time.Minute)
	defer cancel()
	n.mu.Lock()
	n.patches = 0
	n.mu.Unlock()
	n.check(n.release.Setup(ctx, n.secrets, slog.New(slog.NewTextHandler(n.t.Output(), nil))))
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.patches
}

// expectKeys checks the status of calls with the keys of the controller and of Prometheus.
func (n *namespace) expectKeys(when string, controller, metrics codes.Code) {
	n.t.Helper()
	for secret, want := range map[string]codes.Code{"group-edge": controller, "metrics": metrics} {
		if err := tryKey(n.t.Context(), n.conn, n.entry(secret, "api-key")); status.Code(err) != want {
			n.t.Errorf("%s, the key of %s: %v, want %s", when, secret, err, want)
		}
	}
}

func TestSetup_Repairs(t *testing.T) {
	t.Parallel()
	n := newNamespace(t)
	n.run()
	n.expectKeys("after the install", codes.OK, codes.OK)
	if patches := n.run(); patches != 0 {
		t.Errorf("a second run has changed Secrets %d times", patches)
	}

	key, token := string(n.entry("group-edge", "api-key")), string(n.entry("group-edge", "join-token"))
	n.startServer()
	n.run()
	n.expectKeys("after the loss of the volume", codes.OK, codes.OK)
	if string(n.entry("group-edge", "api-key")) != key || string(n.entry("group-edge", "join-token")) == token {
		t.Error("after the loss of the volume, the controller's key must stay and the join token must change")
	}

	token, n.release.XDS = string(n.entry("group-edge", "join-token")), []string{"a:7943", "b:7943"}
	n.run()
	if string(n.entry("group-edge", "join-token")) == token {
		t.Error("the join token lacks the new server")
	}

	revoked := n.entry("metrics", "api-key")
	for _, name := range []string{"ingress-edge", metricsKeyName} {
		_, err := musterv1.NewAccessServiceClient(n.conn).RevokeApiKey(n.admin, &musterv1.RevokeApiKeyRequest{Name: name})
		n.check(err)
	}
	n.run()
	n.expectKeys("after their revocation", codes.Unauthenticated, codes.OK)
	if tryKey(t.Context(), n.conn, revoked) == nil {
		t.Error("the revoked key for metrics works again")
	}

	_, err := musterv1.NewAdminServiceClient(n.conn).DeleteGroup(n.admin, &musterv1.DeleteGroupRequest{Group: "edge"})
	n.check(err)
	n.run()
	n.expectKeys("after the deletion of the group", codes.Unauthenticated, codes.OK)
}

func TestSetup_KeepsManualProxySettings(t *testing.T) {
	t.Parallel()
	n := newNamespace(t)
	n.release.Gate = "" // creates the group, and opens no gate
	n.run()
	_, err := musterv1.NewAdminServiceClient(n.conn).Commit(n.admin, &musterv1.CommitRequest{Group: "edge", Changes: []*musterv1.Change{{
		Action: &musterv1.Change_Put{Put: &musterv1.Resource{Kind: &musterv1.Resource_Settings{Settings: &musterv1.Settings{
			ProxyProtocol: new(true), ProxyProtocolAddresses: []string{"10.0.0.0/8"},
		}}}},
	}}})
	n.check(err)

	n.release.Gate = "one"
	err = n.release.attempt(t.Context(), n.secrets, slog.New(slog.DiscardHandler))
	if err == nil || !strings.Contains(err.Error(), "groups.edge.proxyProtocol") || n.entry("group-edge", "upgraded-one") != nil {
		t.Fatalf("an upgrade that would remove the setting: %v", err)
	}
	// Once the values have had the setting, they can remove it.
	for _, c := range []struct {
		gate   string
		direct bool
	}{{"one", false}, {"two", true}} {
		n.release.Gate, n.release.Groups["edge"] = c.gate, Group{Ingress: true, Direct: c.direct}
		n.run()
		if n.entry("group-edge", "upgraded-"+c.gate) == nil {
			t.Errorf("%+v: the pods cannot start", c)
		}
	}
}

func TestPeers(t *testing.T) {
	const newest = uint32(release.Current)
	for _, c := range []struct {
		name         string
		peer         *musterv1.Peer
		lost, blocks bool
	}{
		{"healthy", &musterv1.Peer{Voter: true, Reachable: true, LastIndex: 9, AppliedIndex: 9, Level: newest}, false, false},
		{"empty volume", &musterv1.Peer{Voter: true, Reachable: true, Level: newest}, true, false},
		{"down", &musterv1.Peer{Voter: true, Level: newest - 1}, false, false},
		{"joining", &musterv1.Peer{Reachable: true, Level: newest}, false, false},
		{"only a snapshot", &musterv1.Peer{Voter: true, Reachable: true, AppliedIndex: 9, Level: newest}, false, false},
		{"nothing applied yet", &musterv1.Peer{Voter: true, Reachable: true, LastIndex: 9, Level: newest}, false, false},
		{"older", &musterv1.Peer{Voter: true, Reachable: true, LastIndex: 9, Level: newest - 1}, false, true},
		{"newer, in a rollback", &musterv1.Peer{Voter: true, Reachable: true, LastIndex: 9, Level: newest + 1}, false, false},
	} {
		if got, err := lost(c.peer), checkUpgraded([]*musterv1.Peer{c.peer}); got != c.lost || (err != nil) != c.blocks {
			t.Errorf("%s: lost = %t, upgraded: %v", c.name, got, err)
		}
	}
}
