package auth

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/testmode"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

func TestParseRule(t *testing.T) {
	for text, ok := range map[string]bool{
		"write:routes": true, "reveal:*": true,
		"write": false, "edit:route": false, "write:nothing": false, "read:route": false, "write:api-key": false,
	} {
		if _, err := ParseRule(text); (err == nil) != ok {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestCheckGrant_Refuses(t *testing.T) {
	const viewer = musterv1.Role_ROLE_VIEWER
	labels := map[string]string{}
	for i := range maxGrantGroups + 1 {
		labels[fmt.Sprint(i)] = "x"
	}
	rules := func(verb, kind string, n int) *musterv1.Grant {
		return &musterv1.Grant{Role: viewer, AllGroups: true, Rules: slices.Repeat([]*musterv1.Rule{{Verb: verb, Kind: kind}}, n)}
	}
	for name, g := range map[string]*musterv1.Grant{
		"no role":         {AllGroups: true},
		"unknown role":    {Role: 99, AllGroups: true},
		"negative role":   {Role: -1, AllGroups: true},
		"no scope":        {Role: viewer},
		"two scopes":      {Role: viewer, Groups: []string{"a"}, AllGroups: true},
		"too many groups": {Role: viewer, Groups: make([]string, maxGrantGroups+1)},
		"too many labels": {Role: viewer, Labels: labels},
		"too many rules":  rules(Write, "route", maxGrantGroups+1),
		"invalid rule":    rules(Write, "", 1),
		"plural kind":     rules(Write, "routes", 1),
	} {
		if CheckGrant(g) == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

// Some of these grants pass no validation, but a newer version may have stored them.
func TestIdentity_May(t *testing.T) {
	const viewer, admin = musterv1.Role_ROLE_VIEWER, musterv1.Role_ROLE_ADMIN
	shop := &musterv1.Group{Id: "shop", Labels: map[string]string{"team": "a"}}
	read, writeAny := Action{Read, "route"}, []*musterv1.Rule{{Verb: Write, Kind: KindAny}}
	for name, c := range map[string]struct {
		grant  *musterv1.Grant
		action Action
		group  *musterv1.Group
		want   bool
	}{
		"matching label":              {&musterv1.Grant{Role: viewer, Labels: shop.GetLabels()}, read, shop, true},
		"another label value":         {&musterv1.Grant{Role: viewer, Labels: map[string]string{"team": "b"}}, read, shop, false},
		"empty value, missing label":  {&musterv1.Grant{Role: viewer, Labels: map[string]string{"env": ""}}, read, shop, false},
		"one of two labels":           {&musterv1.Grant{Role: viewer, Labels: map[string]string{"team": "a", "env": "x"}}, read, shop, false},
		"another group":               {&musterv1.Grant{Role: admin, Groups: []string{"pay"}}, read, shop, false},
		"no scope":                    {&musterv1.Grant{Role: admin}, read, shop, false},
		"empty group id":              {&musterv1.Grant{Role: admin, Groups: []string{""}}, read, nil, false},
		"unknown role":                {&musterv1.Grant{Role: 99, AllGroups: true}, read, shop, false},
		"rule":                        {&musterv1.Grant{Role: viewer, AllGroups: true, Rules: writeAny}, Action{Write, "route"}, shop, true},
		"rule for another verb":       {&musterv1.Grant{Role: viewer, AllGroups: true, Rules: writeAny}, Action{Delete, "route"}, shop, false},
		"rule beyond a group's kinds": {&musterv1.Grant{Role: viewer, AllGroups: true, Rules: writeAny}, Action{Write, KindAPIKey}, nil, false},
		"reading servers":             {&musterv1.Grant{Role: viewer, Groups: []string{"pay"}}, Action{Read, KindServer}, nil, true},
	} {
		id := identityOf("ann", c.grant)
		if got, why := id.May(c.action, c.group); got != c.want {
			t.Errorf("%s: %v: %s", name, got, why)
		}
		if c.group != nil && (id.Allows(c.action, c.group) != c.want || (c.action == read && id.Sees(c.group) != c.want)) {
			t.Errorf("%s: Allows or Sees disagrees with May", name)
		}
	}
	if may, _ := Person("ann").May(Action{Read, KindServer}, nil); may {
		t.Error("a person without a role may read servers")
	}
	if Role(99).includes(RoleNone) {
		t.Error("an unknown role includes another")
	}
}

// Both the gRPC and the HTTP interceptor are asked about each credential.
func TestAuthenticator_Credentials(t *testing.T) {
	testmode.SkipIfShort(t)
	store, now := newStored(t), time.Now()
	change := func(c *musterv1.ChangeApiKeysCommand) {
		store.do(&musterv1.Command{Command: &musterv1.Command_ChangeApiKeys{ChangeApiKeys: c}})
	}
	store.key("stored", grantOf(t, "admin"))
	store.key("of-shop", grantOf(t, "admin", "shop"))
	expiring, revoked := sha256.Sum256([]byte("stored-expired")), sha256.Sum256([]byte("revoked"))
	change(&musterv1.ChangeApiKeysCommand{Change: &musterv1.ChangeApiKeysCommand_Create{Create: &musterv1.ApiKey{
		Name: "expiring", Sha256: expiring[:], Grant: grantOf(t, "admin"), ExpiresAt: timestamppb.New(now.Add(time.Hour)),
	}}})
	change(&musterv1.ChangeApiKeysCommand{Change: &musterv1.ChangeApiKeysCommand_Revoke{Revoke: &musterv1.RevokeApiKeysCommand{Name: "revoked", InFiles: [][]byte{revoked[:]}}}})
	expired := NewKey("expired", RoleAdmin, "file-expired")
	expired.Expires = now
	a := New(Config{
		Keys:  NewKeys(NewKey("file", RoleAdmin, "file"), NewKey("revoked", RoleAdmin, "revoked"), NewKey("unset", RoleAdmin, ""), expired),
		Store: store, Now: func() time.Time { return now.Add(2 * time.Hour) },
		People: func(_ context.Context, token string) (Identity, error) {
			switch token {
			case "no.role.token":
				return Person("bob"), nil
			case "in.valid.token":
				return Person("ann", grantOf(t, "admin")), errors.New("invalid")
			}
			return Person("ann", grantOf(t, "admin")), nil
		},
	})
	statuses := map[codes.Code]int{codes.OK: http.StatusNoContent, codes.Unauthenticated: http.StatusUnauthorized, codes.PermissionDenied: http.StatusForbidden}
	for secret, want := range map[string]codes.Code{
		"file": codes.OK, "stored": codes.OK, "an.id.token": codes.OK,
		"of-shop": codes.PermissionDenied, "no.role.token": codes.PermissionDenied,
		"": codes.Unauthenticated, "unknown": codes.Unauthenticated, "revoked": codes.Unauthenticated, "in.valid.token": codes.Unauthenticated,
		"file-expired": codes.Unauthenticated, "stored-expired": codes.Unauthenticated,
	} {
		for _, request := range []struct {
			method string
			body   proto.Message
		}{{"AccessService/ListApiKeys", &musterv1.ListApiKeysRequest{}}, {"ClusterService/SaveSnapshot", &musterv1.SaveSnapshotRequest{}}} {
			if _, err := ask(t, a, secret, "/muster.v1."+request.method, request.body); status.Code(err) != want {
				t.Errorf("%s with %q: %v, want %s", request.method, secret, err, want)
			}
		}
		w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
		if secret != "" {
			r.Header.Set("X-Api-Key", secret)
		}
		a.HTTP(PermissionRead, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })).ServeHTTP(w, r)
		if w.Code != statuses[want] {
			t.Errorf("HTTP with %q: %d, want %d", secret, w.Code, statuses[want])
		}
	}
}

// A handler may send before it receives, so it must not start for a caller who is refused.
func TestAuthenticator_RefusesStreamBeforeItsHandler(t *testing.T) {
	a := New(Config{Keys: testKeys()})
	for _, c := range []struct {
		key, method string
		want        codes.Code
	}{
		{"wrong", "FleetService/Wait", codes.Unauthenticated},
		{"an.id.token", "FleetService/Wait", codes.Unauthenticated},
		{"editor-key", "ClusterService/SaveSnapshot", codes.PermissionDenied},
		{"admin-key", "AdminService/NoSuchMethod", codes.PermissionDenied},
	} {
		ctx := metadata.NewIncomingContext(t.Context(), metadata.Pairs("x-api-key", c.key))
		err := a.Stream(nil, &messages{ctx: ctx}, &grpc.StreamServerInfo{FullMethod: "/muster.v1." + c.method}, func(any, grpc.ServerStream) error { return nil })
		if status.Code(err) != c.want {
			t.Errorf("%s calls %s: %v, want %s", c.key, c.method, err, c.want)
		}
	}
}

func TestAuthenticator_GroupLimits(t *testing.T) {
	store := newStored(t)
	store.key("editor", grantOf(t, "editor", "shop"))
	writer := grantOf(t, "viewer", "shop")
	writer.Rules = []*musterv1.Rule{{Verb: Write, Kind: KindAny}}
	store.key("writer", writer)
	a := New(Config{Keys: NewKeys(), Store: store})
	check := func(what, key, method string, request proto.Message, want codes.Code) {
		t.Helper()
		if _, err := ask(t, a, key, "/muster.v1.AdminService/"+method, request); status.Code(err) != want {
			t.Errorf("%s: %v, want %s", what, err, want)
		}
	}
	check("rollback without delete", "writer", "Rollback", &musterv1.RollbackRequest{Group: "shop"}, codes.PermissionDenied)
	check("deletion with write:*", "writer", "Commit", &musterv1.CommitRequest{Group: "shop", Changes: []*musterv1.Change{
		{Action: &musterv1.Change_Delete{Delete: &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_ROUTE, Id: "x"}}},
	}}, codes.PermissionDenied)
	longer := &musterv1.UpdateGroupRequest{Group: &musterv1.Group{Id: "shop", HistoryLimit: 100_000}, UpdateMask: []string{"history_limit"}}
	check("longer history", "editor", "UpdateGroup", longer, codes.OK)
	store.do(&musterv1.Command{Command: &musterv1.Command_SetQuota{SetQuota: &musterv1.SetQuotaCommand{Group: "shop", Quota: &musterv1.Quota{Objects: proto.Uint64(10)}}}})
	check("longer history with a quota", "editor", "UpdateGroup", longer, codes.PermissionDenied)

	key := NewKey("editor", RoleEditor, "editor")
	key.Grant = grantOf(t, "editor", "shop")
	if group, err := ask(t, New(Config{Keys: NewKeys(key)}), "editor", "/muster.v1.AdminService/Commit", &musterv1.CommitRequest{Group: "shop"}); err != nil || group != noGroup {
		t.Errorf("without a store: group %q, %v; want it hidden", group, err)
	}
}

func TestKeyFile_RefusesInvalidKeys(t *testing.T) {
	hash := strings.Repeat("ab", sha256.Size)
	for name, fields := range map[string]string{
		"invalid rule":      `"sha256": "` + hash + `", "allow": ["write"]`,
		"groups and labels": `"sha256": "` + hash + `", "groups": ["a"], "labels": {"a": "b"}`,
		"text after a hash": `"sha256": "` + hash + `x"`,
	} {
		content := `[{"name": "a", "role": "viewer", ` + fields + `}]`
		path := write(t, filepath.Join(t.TempDir(), "keys.json"), []byte(content))
		if _, err := ReadKeys(path); err == nil {
			t.Errorf("%s: accepted", name)
		}
		err := EditKeys(path, func(keys []Key) ([]Key, error) { return keys, nil })
		if after, _ := os.ReadFile(path); err == nil || string(after) != content {
			t.Errorf("%s: overwritten by an edit: %v", name, err)
		}
	}
}

func TestEditKeys_RefusedEditWritesNothing(t *testing.T) {
	path, refused := filepath.Join(t.TempDir(), "keys.json"), errors.New("refused")
	err := EditKeys(path, func([]Key) ([]Key, error) { return nil, refused })
	if _, statErr := os.Stat(path); !errors.Is(err, refused) || statErr == nil {
		t.Errorf("edit: %v; file: %v", err, statErr)
	}
}

func TestDataPlanes_Relays(t *testing.T) {
	ca := newAuthority(t)
	planes := DataPlanes{TrustDomain: "example.org", NameOf: func(id string) string { return map[string]string{"g1": "shop"}[id] }}
	const domain = "spiffe://example.org"
	for name, c := range map[string]struct {
		uri, id, group string
		want           codes.Code
	}{
		"own group":                  {domain + "/relay/r/group/pay", "r", "pay", codes.OK},
		"own group, by its name":     {domain + "/relay/r/group/shop", "r", "g1", codes.OK},
		"another group":              {domain + "/relay/r/group/pay", "r", "g1", codes.PermissionDenied},
		"another relay":              {domain + "/relay/r", "s", "pay", codes.PermissionDenied},
		"prefix of the id":           {domain + "/relay/rr", "r", "rr", codes.PermissionDenied},
		"id that includes the group": {domain + "/relay/r/group/pay", "r/group/pay", "g1", codes.PermissionDenied},
		"no role":                    {domain + "/group/pay", "r", "pay", codes.PermissionDenied},
		"no path":                    {domain, "r", "pay", codes.PermissionDenied},
		"another trust domain":       {"spiffe://example.com/relay/r", "r", "pay", codes.PermissionDenied},
		"agent":                      {domain + "/group/pay/node/r", "r", "pay", codes.OK},
		"agent of another group":     {domain + "/group/pay/node/r", "r", "g1", codes.PermissionDenied},
		"agent of another node":      {domain + "/group/pay/node/s", "r", "pay", codes.PermissionDenied},
	} {
		node := &corev3.Node{Id: c.id, Cluster: c.group, UserAgentName: wire.RelayAgent}
		if _, err := planes.Authorize(withPeer(t, ca, []string{c.uri}), node); status.Code(err) != c.want {
			t.Errorf("%s: %v, want %s", name, err, c.want)
		}
	}
	if s, err := planes.AuthorizeRelay(withPeer(t, ca, []string{domain + "/group/pay/node/r"}), "r"); err != nil || !s.AllowsNode("r") || s.AllowsNode("s") {
		t.Errorf("an agent may report only its own node: %+v, %v", s, err)
	}
	if _, err := planes.AuthorizeRelay(withPeer(t, ca, []string{domain + "/group//node/r"}), "r"); status.Code(err) != codes.PermissionDenied {
		t.Errorf("empty group: %v", err)
	}
	if _, err := planes.AuthorizeRelay(t.Context(), "r"); status.Code(err) != codes.Unauthenticated {
		t.Errorf("without TLS: %v", err)
	}
	if _, err := (DataPlanes{Plaintext: true}).AuthorizeRelay(t.Context(), "r\n"); status.Code(err) != codes.InvalidArgument {
		t.Errorf("invalid id: %v", err)
	}
}

// handshaken stands for TLS credentials whose handshake verified a chain.
type handshaken struct {
	credentials.TransportCredentials
	chains [][]*x509.Certificate
	err    error
}

func (h handshaken) ServerHandshake(conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return conn, credentials.TLSInfo{State: tls.ConnectionState{VerifiedChains: h.chains}}, h.err
}

func TestCutWithoutCertificate(t *testing.T) {
	if _, _, err := CutAtExpiry(handshaken{err: io.EOF}).ServerHandshake(nil); !errors.Is(err, io.EOF) {
		t.Errorf("a failed handshake: %v", err)
	}
	synctest.Test(t, func(t *testing.T) {
		for want, lifetimes := range map[time.Duration][]time.Duration{
			time.Minute:   nil,
			time.Hour:     {time.Hour, 5 * time.Hour},
			2 * time.Hour: {5 * time.Hour, 2 * time.Hour}, // the CA expires first
		} {
			began, creds := time.Now(), handshaken{}
			var chain []*x509.Certificate
			for _, life := range lifetimes {
				chain = append(chain, &x509.Certificate{NotAfter: began.Add(life)})
				creds.chains = [][]*x509.Certificate{chain}
			}
			server, client := net.Pipe()
			_, _, err := CutWithoutCertificate(creds, time.Minute).ServerHandshake(server)
			if err = errors.Join(err, client.SetReadDeadline(began.Add(24*time.Hour))); err != nil {
				t.Fatal(err)
			}
			if _, err := client.Read(make([]byte, 1)); !errors.Is(err, io.EOF) || time.Since(began) != want {
				t.Errorf("lifetimes %v: %v after %s, want EOF after %s", lifetimes, err, time.Since(began), want)
			}
		}
	})
}

func TestTLS_Refuses(t *testing.T) {
	ca, log := newAuthority(t), slog.New(slog.DiscardHandler)
	files := tlsFiles(t, ca, "server")
	certs, err := LoadTLS(files, log)
	if err != nil {
		t.Fatal(err)
	}
	if loaded := certs.loaded.Load(); loaded.canReplace(loaded, time.Now().Add(-2*time.Hour)) == nil {
		t.Error("a certificate that is not valid yet replaces the one in use")
	}
	if got := certs.Current().MinVersion; got != tls.VersionTLS13 {
		t.Errorf("minimum version %s", tls.VersionName(got))
	}
	if ln, _, err := Listen("127.0.0.1:0", TLSFiles{CertFile: files.CertFile}, log); err == nil {
		_ = ln.Close()
		t.Error("invalid TLS files fall back to plaintext")
	}
	if _, _, err := Listen(":0", TLSFiles{}, log); !errors.Is(err, ErrPlaintext) {
		t.Errorf("plaintext on all addresses: %v", err)
	}
}
