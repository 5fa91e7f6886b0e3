package dev

import (
	"context"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// interference runs once before the first call of a method, with that call as an
// argument. If it returns an error, the caller gets that instead of a response.
type interference func(ctx context.Context, other musterv1.AdminServiceClient, call func() error) error

// interferingConn applies an interference to a connection.
type interferingConn struct {
	grpc.ClientConnInterface
	method    string
	interfere interference
}

func (c *interferingConn) Invoke(ctx context.Context, method string, req, resp any, opts ...grpc.CallOption) error {
	call := func() error { return c.ClientConnInterface.Invoke(ctx, method, req, resp, opts...) }
	if method == c.method {
		c.method = ""
		if err := c.interfere(ctx, musterv1.NewAdminServiceClient(c.ClientConnInterface), call); err != nil {
			return err
		}
	}
	return call()
}

func TestSeed_ToleratesEarlyClientsAndElections(t *testing.T) {
	const create, commit = musterv1.AdminService_CreateGroup_FullMethodName, musterv1.AdminService_Commit_FullMethodName
	var (
		creates interference = func(ctx context.Context, other musterv1.AdminServiceClient, _ func() error) error {
			_, err := other.CreateGroup(ctx, &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: group}})
			return err
		}
		applies interference = func(ctx context.Context, other musterv1.AdminServiceClient, _ func() error) error {
			consumer := &musterv1.Resource{Kind: &musterv1.Resource_Consumer{Consumer: &musterv1.Consumer{Username: "early"}}}
			_, err := other.Commit(ctx, &musterv1.CommitRequest{Group: group, Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: consumer}}}})
			return err
		}
		deletes interference = func(ctx context.Context, other musterv1.AdminServiceClient, _ func() error) error {
			_, err := other.DeleteGroup(ctx, &musterv1.DeleteGroupRequest{Group: group, Force: true})
			return err
		}
		noLeader interference = func(context.Context, musterv1.AdminServiceClient, func() error) error {
			return status.Error(codes.Unavailable, "there is no leader")
		}
		responseLost interference = func(_ context.Context, _ musterv1.AdminServiceClient, call func() error) error {
			if err := call(); err != nil {
				return err
			}
			return status.Error(codes.Unknown, "the outcome is unknown")
		}
	)
	started, stop := running(t, config(t.TempDir(), 0))
	defer stop()
	direct, err := dial(started.AdminAddrs[0], started.APIKey)
	if err != nil {
		t.Fatal(err)
	}
	defer direct.close()
	for _, c := range []struct {
		name, method string
		interfere    interference
		echo         bool
	}{
		{"a client creates the group first", create, creates, true},
		{"a client applies a file first", commit, applies, false},
		{"a client deletes the group", commit, deletes, true},
		{"no leader to create the group", create, noLeader, true},
		{"no leader to commit", commit, noLeader, true},
		{"the response to the creation is lost", create, responseLost, true},
		{"the response to the commit is lost", commit, responseLost, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			ctx := direct.as(t.Context())
			if err := deletes(ctx, direct.admin, nil); err != nil {
				t.Fatal(err)
			}
			client := *direct
			client.admin = musterv1.NewAdminServiceClient(&interferingConn{direct.conn, c.method, c.interfere})
			info := Info{EchoAddr: started.EchoAddr}
			if err := client.seed(t.Context(), &info); err != nil {
				t.Fatal(err)
			}
			want := map[bool]int{true: 2, false: 1}[c.echo] // the service and its route, or the client's consumer
			if g, err := direct.defaultGroup(t.Context()); err != nil || int(g.GetResources()) != want {
				t.Errorf("got %v, %v; want %d objects", g, err, want)
			}
			if addr, err := direct.echoAddress(t.Context()); err != nil || (addr == info.EchoAddr) != c.echo {
				t.Errorf("the echo service leads to %q, %v", addr, err)
			}
			if announced := info.GroupIsNew || info.EchoService != ""; announced != c.echo {
				t.Errorf("info %+v", info)
			}
		})
	}
}
