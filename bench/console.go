package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

const (
	planesPerGroup = 50
	// roundTime is the time over which one round changes every group once. A watch costs CPU per second,
	// not per change, so the ratio depends on it.
	roundTime = 5 * time.Second
	// loadTimeEnv names the script that loads the overview in Chromium. `make console-measure` builds it.
	loadTimeEnv = "MUSTER_BENCH_LOAD_TIME"
)

// console measures the overview of a large cluster against that of an empty one, and what watches add to a push.
func (r *runner) console(ctx context.Context) error {
	if r.muster == "" || os.Getenv(loadTimeEnv) == "" {
		return errors.New("run it with make console-measure")
	}
	var servers [2]*groupServer
	for i, groups := range []int{0, r.size(200, 10)} {
		dir, err := os.MkdirTemp("", "muster-bench-")
		if err != nil {
			return err
		}
		defer func() { _ = os.RemoveAll(dir) }()
		if servers[i], err = newGroupServer(ctx, r.muster, dir, groups); err != nil {
			return err
		}
	}
	empty, large := servers[0], servers[1]
	return large.serve(ctx, func(server *os.Process) error {
		if err := large.fill(ctx); err != nil {
			return err
		}
		f := &ackingFleet{server: large}
		var stop context.CancelCauseFunc
		f.ctx, stop = context.WithCancelCause(ctx)
		defer f.running.Wait()
		defer stop(nil)
		if err := f.connect(stop); err != nil {
			return err
		}
		if err := empty.serve(ctx, func(*os.Process) error { return r.loadTimes(ctx, empty, large) }); err != nil {
			return err
		}
		return r.watchedPushes(f, server.Pid)
	})
}

func (r *runner) loadTimes(ctx context.Context, empty, large *groupServer) error {
	cmd := exec.CommandContext(ctx, "node", os.Getenv(loadTimeEnv), strconv.Itoa(r.samples), empty.adminAddr, empty.key, large.adminAddr, large.key)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return err
	}
	var times [2]struct{ Groups, Complete []float64 }
	if err := json.Unmarshal(out, &times); err != nil {
		return err
	}
	r.compare("console", "Overview, until the groups are shown (baseline: an empty cluster)", "ms", times[1].Groups, times[0].Groups, 3)
	r.compare("console", "Overview, with servers, relays and findings", "ms", times[1].Complete, times[0].Complete, 3)
	return nil
}

func (r *runner) compare(table, what, unit string, got, baseline []float64, limit float64) {
	ratio := median(got) / median(baseline)
	r.report.set(table, what, "Measured", unit, got)
	r.report.set(table, what, "Baseline", unit, baseline)
	r.report.set(table, what, "Ratio", "", []float64{ratio})
	r.report.gate(table, what+", ratio", ratio, limit)
}

// watchedPushes alternates rounds with and without watches. The first two warm up.
func (r *runner) watchedPushes(f *ackingFleet, pid int) error {
	var cpu [2][]float64
	for round := range 2*r.samples + 2 {
		perPush, err := f.round(round, 10*(round%2), pid)
		if err != nil {
			return err
		}
		if round >= 2 {
			cpu[round%2] = append(cpu[round%2], perPush*1e6)
		}
	}
	r.compare("console", "Server CPU per push and data plane, with ten watches (baseline: none)", "µs", cpu[1], cpu[0], 1.25)
	return nil
}

// ackingFleet is data planes that acknowledge all endpoints. Those of a group share a connection.
type ackingFleet struct {
	ctx     context.Context //nolint:containedctx // the life of the streams, whose failure ends it
	server  *groupServer
	acks    atomic.Int64
	running sync.WaitGroup
}

func (f *ackingFleet) size() int64 { return int64(f.server.groups * planesPerGroup) }

func (f *ackingFleet) connect(fail context.CancelCauseFunc) error {
	for group := range f.server.groups {
		conn, err := dialEagerly(f.server.xdsAddr)
		if err != nil {
			return err
		}
		context.AfterFunc(f.ctx, func() { _ = conn.Close() })
		for i := range planesPerGroup {
			f.running.Go(func() { fail(f.follow(conn, &corev3.Node{Id: fmt.Sprint("plane-", i), Cluster: groupName(group)})) })
		}
		if err := f.await(int64((group + 1) * planesPerGroup)); err != nil {
			return err
		}
	}
	return nil
}

func (f *ackingFleet) follow(conn *grpc.ClientConn, node *corev3.Node) error {
	stream, err := discoveryv3.NewAggregatedDiscoveryServiceClient(conn).DeltaAggregatedResources(f.ctx)
	if err == nil {
		err = stream.Send(&discoveryv3.DeltaDiscoveryRequest{Node: node, TypeUrl: wire.EndpointType, ResourceNamesSubscribe: []string{"*"}})
	}
	for err == nil {
		var resp *discoveryv3.DeltaDiscoveryResponse
		if resp, err = stream.Recv(); err == nil {
			err = stream.Send(&discoveryv3.DeltaDiscoveryRequest{TypeUrl: wire.EndpointType, ResponseNonce: resp.GetNonce()})
			f.acks.Add(1)
		}
	}
	return err
}

func (f *ackingFleet) await(acks int64) error {
	for deadline := time.Now().Add(time.Minute); f.acks.Load() < acks; time.Sleep(time.Millisecond) {
		if f.ctx.Err() != nil || time.Now().After(deadline) {
			return errors.Join(fmt.Errorf("%d of %d acknowledgements", f.acks.Load(), acks), context.Cause(f.ctx))
		}
	}
	return nil
}

// round changes each group once, and returns the server's CPU seconds per data plane.
func (f *ackingFleet) round(n, watches, pid int) (float64, error) {
	ctx, cancel := context.WithCancel(metadata.AppendToOutgoingContext(f.ctx, "x-api-key", f.server.key))
	var reading sync.WaitGroup
	defer reading.Wait()
	defer cancel()
	for range watches {
		if err := f.watch(ctx, &reading); err != nil {
			return 0, err
		}
	}
	conn, err := dialEagerly(f.server.adminAddr)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	acks, start := f.acks.Load(), time.Now()
	before, err := cpuOf(pid)
	if err != nil {
		return 0, err
	}
	for group := range f.server.groups {
		req := &musterv1.CommitRequest{Group: groupName(group), Changes: serviceChanges(0, int32(9000+n), true)}
		if _, err := musterv1.NewAdminServiceClient(conn).Commit(ctx, req); err != nil {
			return 0, err
		}
		time.Sleep(time.Until(start.Add(roundTime * time.Duration(group+1) / time.Duration(f.server.groups))))
	}
	if err := f.await(acks + f.size()); err != nil {
		return 0, err
	}
	after, err := cpuOf(pid)
	return (after - before) / float64(f.size()), err
}

// watch opens the stream that the console reads, and discards it until ctx ends.
func (f *ackingFleet) watch(ctx context.Context, reading *sync.WaitGroup) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+f.server.adminAddr+"/v1/summaries/watch", nil)
	if err != nil {
		return err
	}
	req.Header.Set("X-Api-Key", f.server.key)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	reading.Go(func() {
		defer resp.Body.Close()
		_, _ = io.Copy(io.Discard, resp.Body)
	})
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("watch: %s", resp.Status)
	}
	return nil
}
