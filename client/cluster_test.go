package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/test/e2e/ports"
)

const adminKey, viewerKey = "key-of-the-admin", "key-of-the-viewer"

func TestMain(m *testing.M) { goleak.VerifyTestMain(testmode.Tune(m)) }

// member is a real server in this process.
type member struct {
	*server.Server
	id, addr string
	stop     func() error
}

// run starts a server and returns when it is ready.
func run(cfg server.Config) (*member, error) {
	cfg.AdminAddr, cfg.XDSAddr = "127.0.0.1:0", "127.0.0.1:0"
	cfg.Keys = auth.NewKeys(auth.NewKey("ann", auth.RoleAdmin, adminKey), auth.NewKey("vic", auth.RoleViewer, viewerKey))
	s, err := server.New(cfg)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background()) // vet:allow examples have no testing.T
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx) }()
	m := &member{s, cfg.ServerID, s.AdminAddr().String(), sync.OnceValue(func() error { cancel(); return <-ended })}
	for deadline := time.Now().Add(2 * time.Minute); s.Ready() != nil; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			return nil, errors.Join(s.Ready(), m.stop())
		}
	}
	return m, nil
}

func start(t *testing.T, cfg server.Config) *member {
	t.Helper()
	cfg.DataDir = t.TempDir()
	m, err := run(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := m.stop(); err != nil {
			t.Error(err)
		}
	})
	return m
}

// startOne returns a server with the group edge, and a client of it.
func startOne(t *testing.T) (*member, *client.Client) {
	t.Helper()
	m := start(t, server.Config{ServerID: "a", Bootstrap: true, Insecure: true})
	c := dial(t, m.addr)
	createGroup(t, c, "edge")
	return m, c
}

// startThree returns three voters with the group edge, the leader first.
func startThree(t *testing.T) []*member {
	t.Helper()
	testmode.SkipIfShort(t)
	var all []*member
	var join []string
	for _, id := range []string{"a", "b", "c"} {
		cfg := server.Config{
			ServerID: id, Insecure: true, RaftAddr: ports.Addr(t), Bootstrap: join == nil, Join: join,
			HeartbeatTimeout: 2 * time.Second, ElectionTimeout: 2 * time.Second, LeaderLease: 2 * time.Second,
			Autopilot: raftstore.Autopilot{Stabilize: 100 * time.Millisecond},
		}
		all = append(all, start(t, cfg))
		if join == nil {
			join = []string{cfg.RaftAddr}
		}
	}
	c := dial(t, all[0].addr)
	leader := ""
	testwait.Until(t, "three servers vote", func() bool {
		resp, _ := musterv1.NewClusterServiceClient(c).ListPeers(t.Context(), &musterv1.ListPeersRequest{})
		voters := 0
		for _, p := range resp.GetPeers() {
			if p.GetVoter() {
				voters++
			}
			if p.GetLeader() {
				leader = p.GetId()
			}
		}
		return voters == 3 && leader != ""
	})
	createGroup(t, c, "edge")
	for i, m := range all {
		if m.id == leader {
			all[0], all[i] = m, all[0]
		}
	}
	return all
}

func dial(t *testing.T, servers ...string) *client.Client {
	t.Helper()
	return dialWith(t, client.Config{Servers: servers, APIKey: adminKey})
}

func dialWith(t *testing.T, cfg client.Config) *client.Client {
	t.Helper()
	c, err := client.Dial(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func createGroup(t *testing.T, c *client.Client, id string) {
	t.Helper()
	req := &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: id, Name: id}, RequestId: id}
	patiently(t, func() (*musterv1.CreateGroupResponse, error) {
		return musterv1.NewAdminServiceClient(c).CreateGroup(t.Context(), req)
	})
}

// patiently repeats a call while the servers are unavailable: on a busy machine an election can outlast
// the client's retries.
func patiently[T any](t *testing.T, call func() (T, error)) (result T) {
	t.Helper()
	var err error
	testwait.Until(t, "a server responds", func() bool {
		result, err = call()
		return !errors.Is(err, client.ErrUnavailable)
	})
	if err != nil {
		t.Fatal(err)
	}
	return result
}

func objects(t *testing.T, format string, args ...any) []*musterv1.Resource {
	t.Helper()
	file, problems := resource.DecodeFile("test.yaml", fmt.Appendf(nil, format, args...))
	if err := problems.Err(); err != nil {
		t.Fatal(err)
	}
	return file.Resources
}

func puts(all []*musterv1.Resource) (changes []*musterv1.Change) {
	for _, r := range all {
		changes = append(changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
	}
	return changes
}

// results describes a response: "r2 [consumer/a UPDATED]".
func results(resp *musterv1.CommitResponse) string {
	var all []string
	for _, ch := range resp.GetChanges() {
		all = append(all, fmt.Sprint(resource.KeyFromProto(ch.GetKey()), " ", ch.GetResult().String()[len("CHANGE_RESULT_"):]))
	}
	return fmt.Sprintf("r%d %v", resp.GetRevision(), all)
}

// proxy forwards calls to a server, and lets a test interfere with the responses.
type proxy struct {
	net.Listener
	mu    sync.Mutex
	conns []net.Conn
}

func (p *proxy) Accept() (net.Conn, error) {
	conn, err := p.Listener.Accept()
	if err == nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.conns = append(p.conns, conn)
	}
	return conn, err
}

// cut closes the connections of the clients.
func (p *proxy) cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, conn := range p.conns {
		_ = conn.Close()
	}
}

// startProxy calls before for each message of the server, before it is forwarded.
func startProxy(t *testing.T, target string, before func(ctx context.Context, p *proxy, method string)) string {
	t.Helper()
	backend, err := grpc.NewClient(target, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = backend.Close() })
	p := &proxy{Listener: listen(t)}
	// An empty message keeps the fields of any other as unknown ones.
	forward := func(_ any, in grpc.ServerStream) error {
		method, _ := grpc.MethodFromServerStream(in)
		md, _ := metadata.FromIncomingContext(in.Context())
		ctx := metadata.NewOutgoingContext(in.Context(), metadata.MD{"x-api-key": md["x-api-key"], release.Header: md.Get(release.Header)})
		out, err := backend.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method)
		if err != nil {
			return err
		}
		for {
			var m emptypb.Empty
			if err := in.RecvMsg(&m); errors.Is(err, io.EOF) {
				break
			} else if err != nil {
				return err
			}
			_ = out.SendMsg(&m) // RecvMsg says why
		}
		for err = out.CloseSend(); err == nil; {
			var m emptypb.Empty
			if err = out.RecvMsg(&m); err == nil {
				before(ctx, p, method)
				err = in.SendMsg(&m)
			}
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		return err
	}
	serve(t, p, grpc.NewServer(grpc.UnknownServiceHandler(forward), grpc.MaxRecvMsgSize(8<<20), grpc.WaitForHandlers(true)))
	return p.Addr().String()
}

// listen returns a port that completes TCP handshakes, also if nothing serves it.
func listen(t *testing.T) net.Listener {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ln.Close() })
	return ln
}

func serve(t *testing.T, ln net.Listener, srv *grpc.Server) {
	var serving sync.WaitGroup
	serving.Go(func() { _ = srv.Serve(ln) })
	t.Cleanup(func() { srv.Stop(); serving.Wait() })
}
