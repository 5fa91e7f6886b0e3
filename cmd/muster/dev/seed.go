package dev

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"time"

	"github.com/musterhq/muster/internal/endpoints"
	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/upgrade"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// group is the one that muster dev makes.
const group = "default"

const echoDescription = "Answers with what it received."

// api is the admin API as an operator sees it.
type api struct {
	admin   musterv1.AdminServiceClient
	fleet   musterv1.FleetServiceClient
	cluster musterv1.ClusterServiceClient
	conn    *grpc.ClientConn
	key     string
}

func dial(addr, key string) (*api, error) {
	// A server in its own process does not listen yet, and gRPC would wait for a second or more.
	reconnect := backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1.6, MaxDelay: 200 * time.Millisecond}
	conn, err := endpoints.Endpoint(addr).Dial(new(names.Resolver), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: reconnect, MinConnectTimeout: startTimeout}))
	if err != nil {
		return nil, fmt.Errorf("connect to the admin API: %w", err)
	}
	return &api{
		admin: musterv1.NewAdminServiceClient(conn), fleet: musterv1.NewFleetServiceClient(conn), cluster: musterv1.NewClusterServiceClient(conn),
		conn: conn, key: key,
	}, nil
}

func (a *api) close() { _ = a.conn.Close() }

func (a *api) as(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "x-api-key", a.key)
}

// seed creates the group if there is none and adds the echo service to a group that was
// never changed, and records the outcome in info. The admin port is open by now: when a
// client gets ahead, or the leader changes, seed starts over from what is there.
func (a *api) seed(ctx context.Context, info *Info) error {
	service, err := echoService(info.EchoAddr)
	if err != nil {
		return err
	}
	for {
		err := a.seedOnce(ctx, service, info)
		switch status.Code(err) {
		case codes.AlreadyExists, codes.Aborted, codes.NotFound: // a client got ahead
		case codes.Unavailable, codes.Unknown, codes.DeadlineExceeded: // no leader, or the outcome is unknown
		default:
			return err
		}
		if !sleep.For(ctx, 20*time.Millisecond) {
			return fmt.Errorf("wait for the server: %w", err)
		}
	}
}

func (a *api) seedOnce(ctx context.Context, service *musterv1.Service, info *Info) error {
	if err := a.acceptUpgrade(ctx); err != nil {
		return err
	}
	g, err := a.defaultGroup(ctx)
	if err != nil {
		return err
	}
	if g.GetChangedAt() != nil || g.GetResources() > 0 || g.GetManagedBy() != "" {
		info.EchoService, err = a.echoAddress(ctx)
		return err
	}
	err = a.addEcho(ctx, service, g.GetRevision())
	info.GroupIsNew = err == nil
	return err
}

// acceptUpgrade accepts what this release changes for the groups that an earlier one has stored in the data directory.
func (a *api) acceptUpgrade(ctx context.Context) error {
	resp, err := a.admin.ListGroups(a.as(ctx), &musterv1.ListGroupsRequest{})
	if err != nil {
		return fmt.Errorf("list the groups: %w", err)
	}
	for _, g := range resp.GetGroups() {
		if release.Number(g.GetUpgradedTo()) >= release.Current || g.GetTemplate() != "" || upgrade.Accepted(g) {
			continue
		}
		change := upgrade.Accepting(g)
		req := &musterv1.UpdateGroupRequest{Group: change.GetGroup(), UpdateMask: change.GetFields(), ExpectedUpdatedAt: g.GetUpdatedAt()}
		if _, err := a.admin.UpdateGroup(a.as(ctx), req); err != nil {
			return fmt.Errorf("accept the upgrade of group %s: %w", g.GetId(), err)
		}
	}
	return nil
}

// defaultGroup returns the group, which it creates when there is none.
func (a *api) defaultGroup(ctx context.Context) (*musterv1.Group, error) {
	resp, err := a.admin.GetGroup(a.as(ctx), &musterv1.GetGroupRequest{Group: group})
	if err == nil {
		return resp.GetGroup(), nil
	} else if status.Code(err) != codes.NotFound {
		return nil, fmt.Errorf("get group %s: %w", group, err)
	}
	made, err := a.admin.CreateGroup(a.as(ctx), &musterv1.CreateGroupRequest{
		Group: &musterv1.Group{Id: group, Description: "Made by muster dev."},
	})
	if err != nil {
		return nil, fmt.Errorf("create group %s: %w", group, err)
	}
	return made.GetGroup(), nil
}

// addEcho commits the echo service unless the group has moved on from a revision: a group
// that the user has changed is left as it is.
func (a *api) addEcho(ctx context.Context, service *musterv1.Service, revision uint64) error {
	route := &musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{
		Id: "echo", Name: "echo", ServiceId: "echo", Uris: []string{"/echo/*"},
	}}}
	_, err := a.admin.Commit(a.as(ctx), &musterv1.CommitRequest{
		Group:            group,
		ExpectedRevision: &revision,
		Message:          "the first service, by muster dev",
		Changes: []*musterv1.Change{
			{Action: &musterv1.Change_Put{Put: &musterv1.Resource{Kind: &musterv1.Resource_Service{Service: service}}}},
			{Action: &musterv1.Change_Put{Put: route}},
		},
	})
	if err != nil {
		return fmt.Errorf("add the echo service: %w", err)
	}
	return nil
}

func echoService(addr string) (*musterv1.Service, error) {
	host, portText, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, fmt.Errorf("echo address: %w", err)
	}
	port, err := strconv.ParseInt(portText, 10, 32)
	if err != nil {
		return nil, fmt.Errorf("echo address: %w", err)
	}
	return &musterv1.Service{
		Id: "echo", Name: "echo", Desc: echoDescription,
		Upstream: &musterv1.Upstream{Nodes: []*musterv1.Node{{Host: host, Port: int32(port)}}},
	}, nil
}

// echoAddress returns where the seeded echo service leads, empty when there is none.
func (a *api) echoAddress(ctx context.Context) (string, error) {
	resp, err := a.admin.GetResource(a.as(ctx), &musterv1.GetResourceRequest{
		Group: group, Key: &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_SERVICE, Id: "echo"},
	})
	if status.Code(err) == codes.NotFound {
		return "", nil
	} else if err != nil {
		return "", fmt.Errorf("get the echo service: %w", err)
	}
	service := resp.GetResource().GetResource().GetService()
	nodes := service.GetUpstream().GetNodes()
	if service.GetDesc() != echoDescription || len(nodes) != 1 {
		return "", nil
	}
	return net.JoinHostPort(nodes[0].GetHost(), strconv.Itoa(int(nodes[0].GetPort()))), nil
}

// caughtUp waits until so many data planes have acknowledged the group's
// current revision; false when they take too long.
func (a *api) caughtUp(ctx context.Context, dataPlanes int) bool {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	n := uint32(dataPlanes)
	stream, err := a.fleet.Wait(a.as(ctx), &musterv1.WaitRequest{Group: group, MinDataPlanes: &n})
	if err != nil {
		return false
	}
	for {
		resp, err := stream.Recv()
		if err != nil {
			return false
		}
		if resp.GetDone() {
			return true
		}
	}
}
