package client_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server"
)

// The code of docs/reference/libraries.md.

func connect(ctx context.Context, servers []string, apiKey string, caPEM []byte) (*client.Client, error) {
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(caPEM) {
		return nil, errors.New("no CA certificate")
	}
	return client.Dial(ctx, client.Config{Servers: servers, APIKey: apiKey, TLS: &tls.Config{RootCAs: roots}})
}

func deploy(ctx context.Context, c *client.Client, group string, yaml []byte) error {
	file, problems := resource.DecodeFile("config.yaml", yaml)
	if err := problems.Err(); err != nil {
		return err
	}
	done, err := c.Sync(ctx, group, file.Resources, client.Options{Message: "release 12"})
	if err != nil {
		return err
	}
	if done.Rollout != 0 { // the group has a rollout plan
		end, err := c.WaitRollout(ctx, group, done.Rollout, nil)
		if err != nil {
			return fmt.Errorf("%w: %s", err, end.GetRollout().GetReason())
		}
		done.Revision = end.Rollout.EndedRevision
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	last, err := c.Wait(ctx, &musterv1.WaitRequest{Group: group, Revision: done.Revision}, nil)
	if errors.Is(err, client.ErrRefused) {
		for _, plane := range last.Missing {
			for _, refusal := range plane.Refusals {
				err = fmt.Errorf("%w; %s: %s", err, plane.Id, refusal.Detail)
			}
		}
	}
	return err
}

func hello() ([]*musterv1.Resource, error) {
	limit, err := structpb.NewStruct(map[string]any{"count": 2, "time_window": 60, "rejected_code": 429})
	if err != nil {
		return nil, err
	}
	service := &musterv1.Service{
		Id: resource.GeneratedID("hello"), Name: "hello",
		Upstream: &musterv1.Upstream{Nodes: []*musterv1.Node{{Host: "127.0.0.1", Port: 7180}}},
	}
	route := &musterv1.Route{
		Id: resource.GeneratedID("hello", "hello"), Name: "hello", ServiceId: service.Id,
		Uris: []string{"/hello"}, Plugins: map[string]*structpb.Struct{"limit-count": limit},
	}
	return []*musterv1.Resource{
		{Kind: &musterv1.Resource_Service{Service: service}},
		{Kind: &musterv1.Resource_Route{Route: route}},
	}, nil
}

func monitor(ctx context.Context, c *client.Client, out io.Writer) error {
	for groups, err := range c.Watch(ctx) {
		if errors.Is(err, client.ErrUnavailable) {
			fmt.Fprintln(out, "out of date:", err) // the watch keeps trying
		} else if err != nil {
			return err
		}
		for _, g := range groups {
			fmt.Fprintf(out, "%s r%d: %d synced, %d refusing\n",
				g.Group.Id, g.Group.Revision, g.DataPlanes.GetSynced(), g.DataPlanes.GetNacked())
		}
	}
	return nil
}

// balancer knows the endpoints of each cluster. Requests read the map without a lock.
type balancer struct {
	endpoints atomic.Pointer[map[string][]string]
}

func (b *balancer) Apply(_ context.Context, u *dataplane.Update) error {
	next := map[string][]string{}
	if before := b.endpoints.Load(); before != nil {
		next = maps.Clone(*before)
	}
	var refused dataplane.Refused
	change := u.Types[dataplane.EndpointType]
	for name, body := range change.Upsert {
		var assignment endpointv3.ClusterLoadAssignment
		if err := body.UnmarshalTo(&assignment); err != nil {
			return err // NACK of the whole revision: nothing has changed
		}
		var addrs []string
		for _, locality := range assignment.Endpoints {
			for _, e := range locality.LbEndpoints {
				at := e.GetEndpoint().GetAddress().GetSocketAddress()
				addrs = append(addrs, net.JoinHostPort(at.GetAddress(), fmt.Sprint(at.GetPortValue())))
			}
		}
		if len(addrs) > 2 {
			refused.Add(dataplane.EndpointType, name, "nodes: at most 2 are supported") // NACK of one resource
			continue
		}
		next[name] = addrs
	}
	for _, name := range change.Remove {
		delete(next, name)
	}
	b.endpoints.Store(&next)
	return refused.Err() // nil is an ACK
}

func follow(ctx context.Context, token, dir string, b *balancer, log *slog.Logger) error {
	keeper, err := join.NewKeeper(ctx, join.KeeperConfig{
		Dir: filepath.Join(dir, "tls"), Token: token, Role: musterv1.JoinRole_JOIN_ROLE_DATA_PLANE, ID: "balancer-1", Logger: log,
	})
	if err != nil {
		return err
	}
	self := keeper.Identity().Subject()
	parts, ctx := errgroup.WithContext(ctx)
	parts.Go(func() error { return keeper.Run(ctx) }) // renews the certificate
	parts.Go(func() error {
		return dataplane.Subscribe(ctx, dataplane.Config{
			Group: self.Group, NodeID: self.ID,
			Servers: keeper.Servers(), CurrentServers: keeper.Servers,
			RenewTLS: keeper.TLS, DialOptions: []grpc.DialOption{keeper.DialOption()},
			TypeURLs: []string{dataplane.EndpointType},
			CacheDir: filepath.Join(dir, "cache"),
			Handler:  b, Logger: log,
		})
	})
	return parts.Wait()
}

func TestLibrariesPage_ShowsTheTestedCode(t *testing.T) {
	page, err := os.ReadFile("../docs/reference/libraries.md")
	if err != nil {
		t.Fatal(err)
	}
	tested, err := os.ReadFile("page_test.go")
	if err != nil {
		t.Fatal(err)
	}
	blocks := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(string(page), -1)
	if len(blocks) == 0 {
		t.Error("the page has no code")
	}
	for _, block := range blocks {
		if !strings.Contains(string(tested), block[1]) {
			t.Errorf("this code of the page is not in page_test.go:\n%s", block[1])
		}
	}
}

func TestLibrariesPage_StructsEqualTheExampleFile(t *testing.T) {
	t.Parallel()
	_, c := startOne(t)
	structs, err := hello()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Apply(t.Context(), "edge", structs, client.Options{}); err != nil {
		t.Fatal(err)
	}
	file, err := os.ReadFile("../examples/hello.yaml")
	if err != nil {
		t.Fatal(err)
	}
	if diff, err := c.Diff(t.Context(), "edge", objects(t, "%s", file)); err != nil || len(diff.GetChanges()) > 0 {
		t.Errorf("the file differs: %v, %v", diff, err)
	}
}

// lineWriter passes on each write.
type lineWriter func(string)

func (w lineWriter) Write(p []byte) (int, error) {
	w(string(p))
	return len(p), nil
}

// The server has TLS and its own CA, as a real one does.
func TestLibrariesPage_CodeWorks(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	m, err := run(server.Config{ServerID: "a", DataDir: dir, Bootstrap: true})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = m.stop() }()
	_, caFile := join.Files(filepath.Join(dir, "tls"))
	ca, err := os.ReadFile(caFile)
	if err != nil {
		t.Fatal(err)
	}
	c, err := connect(t.Context(), []string{m.addr}, adminKey, ca)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	createGroup(t, c, "edge")
	token, err := musterv1.NewJoinTokenServiceClient(c).CreateJoinToken(t.Context(), &musterv1.CreateJoinTokenRequest{
		Role: musterv1.JoinRole_JOIN_ROLE_DATA_PLANE, Group: "edge", Ttl: durationpb.New(time.Hour), Servers: []string{m.XDSAddr().String()},
	})
	if err != nil {
		t.Fatal(err)
	}
	planeDir := t.TempDir()
	startPlane := func(b *balancer, token string) (stop func()) {
		return background(t, func(ctx context.Context) error {
			return follow(ctx, token, planeDir, b, slog.New(slog.DiscardHandler))
		})
	}
	serves := func(b *balancer) string { return fmt.Sprint(b.endpoints.Load()) }
	b := &balancer{}
	stopPlane := startPlane(b, token.GetToken())
	defer stopPlane()

	const node = "{host: 10.0.0.%d, port: 80, weight: 1}"
	service := func(id string, nodes int) string {
		var all []string
		for i := range nodes {
			all = append(all, fmt.Sprintf(node, i+1))
		}
		return fmt.Sprintf("- {id: %s, name: s, upstream: {nodes: [%s]}, routes: [{id: %[1]s, name: r, uris: [/%[1]s]}]}\n", id, strings.Join(all, ", "))
	}
	if err := deploy(t.Context(), c, "edge", []byte("services:\n"+service("shop", 1))); err != nil || serves(b) != "&map[service/shop:[10.0.0.1:80]]" {
		t.Fatalf("%v; it serves %s", err, serves(b))
	}
	const partly = "&map[service/search:[10.0.0.1:80] service/shop:[10.0.0.1:80]]"
	err = deploy(t.Context(), c, "edge", []byte("services:\n"+service("shop", 3)+service("search", 1)))
	if !errors.Is(err, client.ErrRefused) || !strings.Contains(err.Error(), "balancer-1: nodes: at most 2") || serves(b) != partly {
		t.Fatalf("%v; it serves %s", err, serves(b))
	}

	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	var line string
	err = monitor(ctx, c, lineWriter(func(s string) {
		if line = s; line == "edge r2: 0 synced, 1 refusing\n" {
			cancel()
		}
	}))
	if err != nil || !errors.Is(ctx.Err(), context.Canceled) {
		t.Errorf("%v; the last line is %q", err, line)
	}

	stopPlane()
	if err := m.stop(); err != nil {
		t.Error(err)
	}
	restarted := &balancer{}
	defer startPlane(restarted, "")()
	testwait.Until(t, "it serves from disk, without a server", func() bool { return serves(restarted) == partly })
}

// background runs f until stop is called.
func background(t *testing.T, f func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := f(ctx); err != nil {
			t.Error(err)
		}
	})
	return func() { cancel(); running.Wait() }
}
