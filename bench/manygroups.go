package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// servicesPerGroup is the number of services, and so of clusters, of a small group.
const servicesPerGroup = 5

// manyGroups measures the memory and the start of a server with many small groups.
func (r *runner) manyGroups(ctx context.Context) error {
	if r.muster == "" {
		fmt.Fprintln(os.Stderr, "groups is left out: -muster names no muster")
		return nil
	}
	dir, err := os.MkdirTemp("", "muster-bench-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	s, err := newGroupServer(ctx, r.muster, dir, r.size(1000, 100))
	if err != nil {
		return err
	}
	var written float64
	err = s.serve(ctx, func(server *os.Process) error {
		if err := s.fill(ctx); err != nil {
			return err
		}
		written, err = idleMegabytes(ctx, server)
		return err
	})
	if err != nil {
		return err
	}
	var first, all, restarted []float64
	for range max(r.samples/2, 1) {
		err := s.serve(ctx, func(server *os.Process) error {
			firstCPU, err := s.cpuUntilServed(ctx, server, 0)
			if err != nil {
				return err
			}
			lastCPU, err := s.cpuUntilServed(ctx, server, s.groups-1)
			if err != nil {
				return err
			}
			memory, err := idleMegabytes(ctx, server)
			first, all, restarted = append(first, firstCPU), append(all, lastCPU), append(restarted, memory)
			return err
		})
		if err != nil {
			return err
		}
	}
	r.report.row("groups", fmt.Sprintf("RSS after writing %d groups", s.groups), "MB", []float64{written}, nil, nil)
	r.report.row("groups", "RSS after a restart", "MB", restarted, nil, nil)
	r.report.row("groups", "CPU from the start until the first group is served", "s", first, nil, nil)
	r.report.row("groups", "CPU until the last group is served", "s", all, nil, nil)
	r.report.gate("groups", "RSS in MB", max(written, median(restarted)), 500)
	return nil
}

// groupServer is a `muster server` that can be restarted on the same data.
type groupServer struct {
	muster, dir, key   string
	adminAddr, xdsAddr string
	groups             int
}

func newGroupServer(ctx context.Context, muster, dir string, groups int) (*groupServer, error) {
	s := &groupServer{muster: muster, dir: dir, groups: groups}
	key, err := exec.CommandContext(ctx, muster, "api-key", "create", "bench", "--role", "admin", "--all-groups", "--api-keys-file", s.keysFile()).Output()
	if err != nil {
		return nil, fmt.Errorf("api-key create: %w", err)
	}
	s.key = strings.TrimSpace(string(key))
	for _, addr := range []*string{&s.adminAddr, &s.xdsAddr} {
		port, err := freePort()
		if err != nil {
			return nil, err
		}
		*addr = "127.0.0.1:" + strconv.Itoa(port)
	}
	return s, nil
}

func (s *groupServer) keysFile() string { return filepath.Join(s.dir, "keys.json") }

// serve runs the server until use returns.
func (s *groupServer) serve(ctx context.Context, use func(*os.Process) error) error {
	cmd := exec.CommandContext(ctx, s.muster, "server", "--server-id", "bench", "--data-dir", filepath.Join(s.dir, "data"), "--bootstrap", "--insecure",
		"--admin-addr", s.adminAddr, "--xds-addr", s.xdsAddr, "--api-keys-file", s.keysFile(), "--log-level", "error")
	if err := cmd.Start(); err != nil {
		return err
	}
	err := use(cmd.Process)
	return errors.Join(err, cmd.Process.Signal(os.Interrupt), cmd.Wait())
}

// dialEagerly returns a connection whose calls wait for the server and notice it within milliseconds.
func dialEagerly(addr string) (*grpc.ClientConn, error) {
	const retry = 10 * time.Millisecond
	return grpc.NewClient("passthrough:///"+addr, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: retry, MaxDelay: retry, Multiplier: 1}, MinConnectTimeout: time.Minute}),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true)))
}

func groupName(i int) string { return fmt.Sprintf("g%04d", i) }

// fill creates the groups, each with its services and routes, two consumers and a certificate.
func (s *groupServer) fill(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(ctx, "x-api-key", s.key), 10*time.Minute)
	defer cancel()
	conn, err := dialEagerly(s.adminAddr)
	if err != nil {
		return err
	}
	defer conn.Close()
	certs, err := newCertificates()
	if err != nil {
		return err
	}
	admin := musterv1.NewAdminServiceClient(conn)
	writers, ctx := errgroup.WithContext(ctx)
	writers.SetLimit(32)
	for i := range s.groups {
		cert, err := certs.change(i)
		if err != nil {
			return errors.Join(err, writers.Wait())
		}
		changes := []*musterv1.Change{cert, keyed(0, fmt.Sprint("first-key-", i)), keyed(1, fmt.Sprint("second-key-", i))}
		for n := range servicesPerGroup {
			changes = append(changes, serviceChanges(n, 8080, true)...)
		}
		writers.Go(func() error {
			_, err := admin.CreateGroup(ctx, &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: groupName(i)}})
			if err == nil {
				_, err = admin.Commit(ctx, &musterv1.CommitRequest{Group: groupName(i), Changes: changes})
			}
			return err
		})
	}
	return writers.Wait()
}

// cpuUntilServed asks for a group's clusters until they arrive, and returns the server's CPU time at that
// moment. A response that lacks some is an error.
func (s *groupServer) cpuUntilServed(ctx context.Context, server *os.Process, group int) (float64, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	conn, err := dialEagerly(s.xdsAddr)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	for {
		resp, err := firstClusters(ctx, conn, groupName(group))
		switch {
		case err == nil && len(resp.GetResources()) < servicesPerGroup:
			return 0, fmt.Errorf("group %s got %d clusters for %d services", groupName(group), len(resp.GetResources()), servicesPerGroup)
		case err == nil:
			return cpuOf(server.Pid)
		case ctx.Err() != nil:
			return 0, fmt.Errorf("group %s is not served: %w", groupName(group), err)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func firstClusters(ctx context.Context, conn *grpc.ClientConn, group string) (*discoveryv3.DeltaDiscoveryResponse, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := discoveryv3.NewAggregatedDiscoveryServiceClient(conn).DeltaAggregatedResources(ctx)
	if err != nil {
		return nil, err
	}
	meta := &structpb.Struct{Fields: map[string]*structpb.Value{"muster.group": structpb.NewStringValue(group)}}
	err = stream.Send(&discoveryv3.DeltaDiscoveryRequest{
		TypeUrl: "type.googleapis.com/envoy.config.cluster.v3.Cluster",
		Node:    &corev3.Node{Id: "bench", Cluster: group, Metadata: meta, UserAgentName: "envoy"},
	})
	if err != nil {
		return nil, err
	}
	return stream.Recv()
}

// idleMegabytes waits until a process is idle and returns its RSS.
func idleMegabytes(ctx context.Context, p *os.Process) (float64, error) {
	if _, err := settled(ctx, p); err != nil {
		return 0, err
	}
	statm, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", p.Pid))
	if err != nil {
		return 0, err
	}
	var size, resident int
	_, err = fmt.Sscan(string(statm), &size, &resident)
	return float64(resident*os.Getpagesize()) / (1 << 20), err
}
