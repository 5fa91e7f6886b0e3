package joinapi_test

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/joinapi"
)

// store is a replicated store of one server.
type store struct {
	mu sync.Mutex
	st *state.State
}

func (s *store) State() *state.State {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.st
}

func (s *store) ReadIndex(context.Context) error { return nil }

func (s *store) Apply(_ context.Context, cmd *musterv1.Command) (state.Result, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	next, res := s.st.Apply(cmd)
	s.st = next
	return res, res.Err
}

// cluster is a server on loopback that lets others join.
type cluster struct {
	*store
	authority *join.Authority
	addr      string
	slow      atomic.Int64 // how far the server's clock is behind
}

func (c *cluster) now() time.Time { return time.Now().Add(-time.Duration(c.slow.Load())) }

// newCluster returns a cluster with a CA and group g. It does not listen.
func newCluster(t *testing.T) *cluster {
	t.Helper()
	authority, err := join.NewAuthority("example.com", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	c := &cluster{store: &store{st: state.New()}, authority: authority, addr: "127.0.0.1:1"}
	kept, err := authority.Kept()
	if err != nil {
		t.Fatal(err)
	}
	c.change(t, &musterv1.ChangeJoiningCommand{Change: &musterv1.ChangeJoiningCommand_Authority{Authority: kept}})
	if _, err := c.Apply(t.Context(), &musterv1.Command{Time: timestamppb.Now(), Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g"}}}); err != nil {
		t.Fatal(err)
	}
	return c
}

func start(t *testing.T) *cluster {
	t.Helper()
	return startIssuing(t, time.Hour)
}

// startIssuing returns a cluster that listens, and issues certificates with a lifetime.
func startIssuing(t *testing.T, lifetime time.Duration) *cluster {
	t.Helper()
	c, dir := newCluster(t), t.TempDir()
	if _, err := c.authority.Provide(dir, join.Subject{Role: musterv1.JoinRole_JOIN_ROLE_SERVER, ID: "a"}, time.Now(), time.Hour); err != nil {
		t.Fatal(err)
	}
	file, _ := join.Files(dir)
	cert, err := tls.LoadX509KeyPair(file, file)
	if err != nil {
		t.Fatal(err)
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	c.addr = ln.Addr().String()
	srv := grpc.NewServer(grpc.Creds(credentials.NewServerTLSFromCert(&cert)))
	musterv1.RegisterJoinServiceServer(srv, joinapi.New(joinapi.Config{
		Store: c, Member: func(id string) bool { return id == "a" }, Lifetime: lifetime, Now: c.now, Logger: slog.New(slog.DiscardHandler),
	}))
	served := make(chan error, 1)
	go func() { served <- srv.Serve(ln) }()
	t.Cleanup(func() {
		srv.Stop()
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
	return c
}

func (c *cluster) change(t *testing.T, change *musterv1.ChangeJoiningCommand) {
	t.Helper()
	_, err := c.Apply(t.Context(), &musterv1.Command{
		Author: "ann", Time: timestamppb.Now(), Command: &musterv1.Command_ChangeJoining{ChangeJoining: change},
	})
	if err != nil {
		t.Fatal(err)
	}
}

// token makes a join token for a role, and for group g unless it is for servers.
func (c *cluster) token(t *testing.T, role musterv1.JoinRole, uses *uint32) string {
	t.Helper()
	token := join.NewToken(c.authority, []string{c.addr})
	hash := token.Hash()
	kept := &musterv1.JoinToken{Sha256: hash[:], Role: role, ExpiresAt: timestamppb.New(time.Now().Add(time.Hour)), Uses: uses}
	if role != musterv1.JoinRole_JOIN_ROLE_SERVER {
		kept.Group = "g"
	}
	c.change(t, &musterv1.ChangeJoiningCommand{Change: &musterv1.ChangeJoiningCommand_CreateToken{CreateToken: kept}})
	return token.String()
}

func keeper(t *testing.T, role musterv1.JoinRole, id, token, dir string) (*join.Keeper, error) {
	return join.NewKeeper(t.Context(), join.KeeperConfig{Dir: dir, Role: role, ID: id, Token: token, Logger: slog.New(slog.DiscardHandler)})
}

const (
	dataPlane = musterv1.JoinRole_JOIN_ROLE_DATA_PLANE
	relay     = musterv1.JoinRole_JOIN_ROLE_RELAY
	server    = musterv1.JoinRole_JOIN_ROLE_SERVER
)

func TestJoin_GivesACertificateForAToken(t *testing.T) {
	c := start(t)
	for _, role := range []musterv1.JoinRole{dataPlane, relay, server} {
		token, dir := c.token(t, role, proto.Uint32(1)), t.TempDir()
		k, err := keeper(t, role, "x", token, dir)
		if err != nil {
			t.Fatalf("%v: %v", role, err)
		}
		want := join.Subject{Role: role, ID: "x"}
		if role != server {
			want.Group = "g"
		}
		got := k.Identity().Subject()
		if got.Hosts = nil; got.Role != want.Role || got.ID != want.ID || got.Group != want.Group {
			t.Errorf("the certificate names %+v, want %+v", got, want)
		}
		// The next start needs no token, but for the servers that it names.
		if _, err := keeper(t, role, "x", token, dir); err != nil {
			t.Errorf("%v, again: %v", role, err)
		}
	}
}

func TestJoin_TheCertificateTellsItsGroupFromEarlierOnes(t *testing.T) {
	c := start(t)
	k := must(keeper(t, dataPlane, "x", c.token(t, dataPlane, proto.Uint32(1)), t.TempDir()))
	for range 2 {
		cert := must(k.TLS()).Certificates[0].Leaf
		if join.CheckEarlierGroup(cert, "g", time.Unix(-1, 0)) == nil || join.CheckEarlierGroup(cert, "g", time.Now()) != nil {
			t.Errorf("the certificate of %s does not date its group", cert.Subject)
		}
		if err := k.Renew(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

func TestJoin_Refuses(t *testing.T) {
	c, other := start(t), start(t)
	used := c.token(t, dataPlane, proto.Uint32(1))
	if _, err := keeper(t, dataPlane, "x", used, t.TempDir()); err != nil {
		t.Fatal(err)
	}
	foreign := join.NewToken(other.authority, []string{c.addr}).String()
	for _, r := range []struct {
		what, token string
		role        musterv1.JoinRole
		id, want    string
	}{
		{"a token that is used up", used, dataPlane, "y", "unknown, used up or expired"},
		{"a token that nobody made", join.NewToken(c.authority, []string{c.addr}).String(), dataPlane, "y", "unknown, used up or expired"},
		{"a server with the token of a data plane", c.token(t, dataPlane, nil), server, "b", "for a data-plane, not for a server"},
		{"the id of a server that is there", c.token(t, server, nil), server, "a", "is already a cluster member"},
		{"an id with a line break", c.token(t, dataPlane, nil), dataPlane, "x\ny", "id"},
		{"a server of another cluster", foreign, dataPlane, "y", "not belong to the cluster that issued the join token"},
		{"half a token", used[:40], dataPlane, "y", "copy all of it"},
		{"an API key", "mst-abc", dataPlane, "y", "begins with mjt-"},
	} {
		t.Run(r.what, func(t *testing.T) {
			if _, err := keeper(t, r.role, r.id, r.token, t.TempDir()); err == nil || !strings.Contains(err.Error(), r.want) {
				t.Errorf("got %v, want %q", err, r.want)
			}
		})
	}
}

func TestKeeper_RenewsInTime(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Run("a certificate that it received", func(t *testing.T) {
		c := startIssuing(t, 6*time.Second)
		k, err := keeper(t, relay, "r", c.token(t, relay, proto.Uint32(1)), t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		awaitRenewal(t, k)
	})
	t.Run("a certificate from before a restart", func(t *testing.T) {
		c := start(t)
		token, dir := c.token(t, relay, proto.Uint32(1)), t.TempDir()
		c.slow.Store(int64(30*time.Minute - 2*time.Second)) // half of the certificate's lifetime is about to end
		if _, err := keeper(t, relay, "r", token, dir); err != nil {
			t.Fatal(err)
		}
		c.slow.Store(0)
		k, err := keeper(t, relay, "r", token, dir)
		if err != nil {
			t.Fatal(err)
		}
		awaitRenewal(t, k)
	})
}

// awaitRenewal runs the keeper of relay r until it has a newer certificate.
func awaitRenewal(t *testing.T, k *join.Keeper) {
	t.Helper()
	first := k.Identity().Expires()
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- k.Run(ctx) }()
	for deadline := time.Now().Add(time.Minute); !k.Identity().Expires().After(first); {
		if time.Now().After(deadline) {
			t.Fatal("the certificate was not renewed")
		}
		time.Sleep(10 * time.Millisecond)
	}
	stop()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	if s := k.Identity().Subject(); s.ID != "r" || s.Group != "g" {
		t.Errorf("the new certificate names %+v", s)
	}
}

func TestKeeper_RevokedIsNotRenewed(t *testing.T) {
	c, dir := start(t), t.TempDir()
	k, err := keeper(t, dataPlane, "x", c.token(t, dataPlane, nil), dir)
	if err != nil {
		t.Fatal(err)
	}
	revocation := &musterv1.Command{Time: timestamppb.Now(), Command: &musterv1.Command_RevokeCertificates{
		RevokeCertificates: &musterv1.Revocation{Role: dataPlane, Group: "g", Id: "x"},
	}}
	if err := k.Renew(t.Context()); err != nil { // at a server that has not heard of it yet
		t.Fatal(err)
	}
	if _, err := c.Apply(t.Context(), revocation); err != nil {
		t.Fatal(err)
	}
	if err := k.Renew(t.Context()); err == nil {
		t.Errorf("after the revocation: %v", err)
	}
	if k, err = keeper(t, dataPlane, "x", c.token(t, dataPlane, nil), dir); err == nil {
		err = k.Renew(t.Context())
	}
	if err != nil {
		t.Errorf("with a new token: %v", err)
	}
}

// The xDS port sends every difference to all watchers.
func TestCluster_IsTheSameUntilTheCAChanges(t *testing.T) {
	service := joinapi.New(joinapi.Config{Store: newCluster(t)})
	if first := service.Cluster(); len(first.GetCluster().GetAuthoritiesProof()) == 0 || !proto.Equal(first, service.Cluster()) {
		t.Errorf("first %v, then %v", first, service.Cluster())
	}
}
