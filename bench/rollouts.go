package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/musterhq/muster/cmd/muster/bootstrap"
	embedded "github.com/musterhq/muster/dataplane/gateway"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/control"
)

const (
	canaryPlanes, canaryEnvoys, canaryRelays = 40, 10, 2
	canaryPlan                               = "5%:2m,100%"
	// canaryRate is the requests per second of all data planes together.
	canaryRate = 400
	// slowResponse is the delay of the slow upstream. A request that takes as long counts as failed.
	slowResponse = time.Second
)

// revertReason finds the part of a revert's reason that is the same in every sample.
var revertReason = regexp.MustCompile(`refused \S+[^:\s]|gate \w+ failed`)

// canaryFleet is a server, relays below it, and real data planes below those.
type canaryFleet struct {
	*control.Dev
	addrs  []string // where the data planes accept requests
	client *http.Client
	stops  []func()
}

// rollouts counts the requests that a bad change fails: in a rollout, and applied at once and
// rolled back after as long as the cohort had it.
func (r *runner) rollouts(ctx context.Context) error {
	if r.muster == "" || r.envoy == "" {
		return errors.New("it needs -muster and -envoy")
	}
	f := &canaryFleet{client: &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{MaxIdleConnsPerHost: 32}}}
	defer f.stop()
	healthy := f.upstream(http.StatusOK, 0)
	if err := f.start(ctx, r.muster, r.envoy, healthy); err != nil {
		return err
	}
	rejected, err := rejectedChange()
	if err != nil {
		return err
	}
	for _, bad := range []struct {
		name    string
		changes []*musterv1.Change
		target  float64
	}{
		{"Rejected (NACK)", rejected, 0},
		{"Responds with 500", f.upstream(http.StatusInternalServerError, 0), 15},
		{"Slow", f.upstream(http.StatusOK, slowResponse), 0},
	} {
		var staged, plain, seconds []float64
		var reasons []string
		withEnvoy := 0
		for range r.samples {
			var end reverted
			inRollout, err := f.failedDuring(ctx, func() (err error) {
				end, err = f.rollOut(ctx, bad.changes)
				return err
			})
			if err != nil {
				return fmt.Errorf("%s, in a rollout: %w", bad.name, err)
			}
			atOnce, err := f.failedDuring(ctx, func() error { return f.applyFor(ctx, bad.changes, end.after) })
			if err != nil {
				return fmt.Errorf("%s, at once: %w", bad.name, err)
			}
			fmt.Fprintf(os.Stderr, "%s: %.0f and %.0f failed; cohort %v; after %v: %s\n", bad.name, inRollout, atOnce, end.cohort, end.after, end.reason)
			staged, plain, seconds = append(staged, inRollout), append(plain, atOnce), append(seconds, end.after.Seconds())
			reasons = append(reasons, "`"+revertReason.FindString(end.reason)+"`")
			if slices.ContainsFunc(end.cohort, func(id string) bool { return strings.HasPrefix(id, "envoy") }) {
				withEnvoy++
			}
		}
		r.report.set("rollouts", "Failed requests, rollout", bad.name, "", staged)
		r.report.set("rollouts", "Failed requests, applied at once", bad.name, "", plain)
		if total(staged) > 0 {
			r.report.set("rollouts", "Ratio, all samples together", bad.name, "", []float64{total(plain) / total(staged)})
		}
		r.report.set("rollouts", "Time to revert", bad.name, "s", seconds)
		r.report.text("rollouts", "Reason", bad.name, strings.Join(slices.Compact(slices.Sorted(slices.Values(reasons))), ", "))
		r.report.set("rollouts", "Samples with an Envoy in the cohort", bad.name, "", []float64{float64(withEnvoy)})
		if bad.target > 0 {
			r.report.gateMin("rollouts", "failed requests at once / in a rollout, with 500", total(plain)/total(staged), bad.target)
		}
	}
	return nil
}

func total(v []float64) (sum float64) {
	for _, x := range v {
		sum += x
	}
	return sum
}

// upstream starts a node, and returns the change that moves the service to it.
func (f *canaryFleet) upstream(status int, delay time.Duration) []*musterv1.Change {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		time.Sleep(delay)
		w.WriteHeader(status)
		_, _ = w.Write(make([]byte, 100)) // the size that startProxy expects
	}))
	f.stops = append(f.stops, node.Close)
	return serviceChanges(0, int32(node.Listener.Addr().(*net.TCPAddr).Port), false)
}

// rejectedChange replaces the service by a raw virtual host and a cluster that data planes reject.
func rejectedChange() ([]*musterv1.Change, error) {
	cluster := &clusterv3.Cluster{
		Name: "bad", ConnectTimeout: durationpb.New(time.Second), LbPolicy: clusterv3.Cluster_ROUND_ROBIN,
		ClusterDiscoveryType: &clusterv3.Cluster_Type{Type: clusterv3.Cluster_ORIGINAL_DST},
	}
	host := virtualHost(0, time.Time{})
	host.GetRoutes()[0].GetRoute().ClusterSpecifier = &routev3.RouteAction_Cluster{Cluster: cluster.GetName()}
	changes := []*musterv1.Change{{Action: &musterv1.Change_Delete{Delete: &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_SERVICE, Id: serviceID(0)}}}}
	for id, m := range map[string]proto.Message{"bad": cluster, "host": host} {
		body, err := anypb.New(m)
		if err != nil {
			return nil, err
		}
		changes = append(changes, put(&musterv1.Resource{Kind: &musterv1.Resource_XdsResource{XdsResource: &musterv1.XdsResource{Id: id, Resource: body}}}))
	}
	return changes, nil
}

// start returns when all data planes serve the configuration. The embedded gateways run in this process.
func (f *canaryFleet) start(ctx context.Context, muster, envoy string, config []*musterv1.Change) error {
	dir, err := os.MkdirTemp("", "muster-bench-")
	if err != nil {
		return err
	}
	f.stops = append(f.stops, func() { _ = os.RemoveAll(dir) })
	if f.Dev, err = control.StartDev(ctx, control.DevConfig{Binary: muster, DataDir: filepath.Join(dir, "dev")}); err != nil {
		return err
	}
	f.stops = append(f.stops, f.Close)
	if _, err := f.Admin.Commit(ctx, &musterv1.CommitRequest{Group: "default", Changes: config}); err != nil {
		return err
	}
	var relays []string
	for i := range canaryRelays {
		relay, err := control.StartRelay(muster, dir, fmt.Sprint("relay-", i), f.XDSAddr())
		if err != nil {
			return err
		}
		relays, f.stops = append(relays, relay.XDSAddr), append(f.stops, relay.Kill)
	}
	for i := range canaryPlanes {
		servers := []string{relays[i%len(relays)]}
		if i < canaryEnvoys {
			err = f.addEnvoy(ctx, envoy, dir, fmt.Sprint("envoy-", i), servers)
		} else {
			err = f.addGateway(ctx, fmt.Sprint("gateway-", i), servers)
		}
		if err != nil {
			return err
		}
	}
	return f.synced(ctx)
}

func (f *canaryFleet) addEnvoy(ctx context.Context, binary, dir, id string, servers []string) error {
	p, err := startProxy(ctx, filepath.Join(dir, id+".out"), binary, func(port int) ([]string, error) {
		text, err := bootstrap.Envoy{Group: "default", NodeID: id, Servers: servers, ListenAddress: "127.0.0.1", HTTPPort: port}.YAML()
		if err != nil {
			return nil, err
		}
		return (&proxyRun{dir: dir}).envoyArguments(id+".yaml", string(text))
	})
	if err != nil {
		return err
	}
	f.addrs, f.stops = append(f.addrs, p.conns[0].RemoteAddr().String()), append(f.stops, p.stop)
	return nil
}

func (f *canaryFleet) addGateway(ctx context.Context, id string, servers []string) error {
	g, err := embedded.New(embedded.Config{Servers: servers, Insecure: true, Group: "default", NodeID: id, HTTPAddr: loopback(0), Logger: quiet()})
	if err != nil {
		return err
	}
	run, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { _ = g.Run(run) }) // a gateway that fails does not listen
	f.stops = append(f.stops, func() { cancel(); wg.Wait() })
	if err := until(ctx, id+" listens", func() bool { return g.Addr("http") != nil }); err != nil {
		return err
	}
	f.addrs = append(f.addrs, g.Addr("http").String())
	return nil
}

func (f *canaryFleet) stop() {
	f.client.CloseIdleConnections()
	for _, stop := range slices.Backward(f.stops) {
		stop()
	}
}

// synced waits until every data plane has the newest revision and serves a request.
func (f *canaryFleet) synced(ctx context.Context) error {
	var behind error
	err := until(ctx, "all data planes are synced and serve", func() bool {
		time.Sleep(100 * time.Millisecond)
		behind = f.behind(ctx)
		return behind == nil
	})
	return errors.Join(err, behind)
}

func (f *canaryFleet) behind(ctx context.Context) error {
	list, err := f.Fleet.ListDataPlanes(ctx, &musterv1.ListDataPlanesRequest{Group: "default"})
	if err != nil {
		return err
	}
	if n := len(list.GetDataPlanes()); n != len(f.addrs) {
		return fmt.Errorf("the server lists %d of %d", n, len(f.addrs))
	}
	for _, dp := range list.GetDataPlanes() {
		if dp.GetState() != musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED {
			return fmt.Errorf("not synced: %v", dp)
		}
	}
	for i, addr := range f.addrs {
		if err := f.get(ctx, addr); err != nil {
			return fmt.Errorf("data plane %d is synced, but: %w", i, err)
		}
	}
	return nil
}

// get sends a request, and returns an error if it failed or was slow.
func (f *canaryFleet) get(ctx context.Context, addr string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/s0/x", nil)
	if err != nil {
		return err
	}
	req.Host = gatewayHost
	began := time.Now()
	resp, err := f.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if took := time.Since(began); err == nil && (resp.StatusCode != http.StatusOK || took >= slowResponse) {
		err = fmt.Errorf("%s after %v: %.100q", resp.Status, took, body)
	}
	return err
}

// failedDuring counts the failed requests from before a change until all data planes have recovered
// from it. Requests go to the data planes in turn, on a schedule that does not wait for responses.
func (f *canaryFleet) failedDuring(ctx context.Context, change func() error) (float64, error) {
	var failed atomic.Int64
	var requests sync.WaitGroup
	load, stop := context.WithCancel(ctx)
	requests.Go(func() {
		for i, began := 0, time.Now(); load.Err() == nil; i++ {
			time.Sleep(time.Until(began.Add(time.Duration(i) * time.Second / canaryRate)))
			requests.Go(func() {
				if f.get(ctx, f.addrs[i%len(f.addrs)]) != nil {
					failed.Add(1)
				}
			})
		}
	})
	time.Sleep(quietTime)
	err := change()
	if err == nil {
		err = f.synced(ctx)
	}
	stop()
	requests.Wait()
	return float64(failed.Load()), err
}

// reverted is the end of a rollout.
type reverted struct {
	after  time.Duration // from when the cohort got the change to the revert, by the commit times
	reason string
	cohort []string
}

// rollOut starts a rollout, and waits until the server reverts it.
func (f *canaryFleet) rollOut(ctx context.Context, changes []*musterv1.Change) (end reverted, err error) {
	if _, err := f.Admin.Commit(ctx, &musterv1.CommitRequest{Group: "default", Changes: changes, Rollout: canaryPlan}); err != nil {
		return end, err
	}
	for ; ; time.Sleep(100 * time.Millisecond) {
		resp, err := f.Rollouts.GetRollout(ctx, &musterv1.GetRolloutRequest{Group: "default"})
		if err != nil {
			return end, err
		}
		rollout := resp.GetRollout()
		if rollout.GetState() == musterv1.RolloutState_ROLLOUT_STATE_RUNNING && time.Since(rollout.GetStartedAt().AsTime()) < 3*time.Minute {
			end.cohort = rollout.GetCohort()
			continue
		}
		if rollout.GetState() != musterv1.RolloutState_ROLLOUT_STATE_REVERTED {
			return end, fmt.Errorf("the rollout was not reverted: %v", resp)
		}
		history, err := f.Admin.ListRevisions(ctx, &musterv1.ListRevisionsRequest{Group: "default", Limit: 1})
		if err != nil {
			return end, err
		}
		end.after, end.reason = history.GetRevisions()[0].GetCommittedAt().AsTime().Sub(rollout.GetStepStartedAt().AsTime()), rollout.GetReason()
		return end, nil
	}
}

// applyFor gives a change to all data planes, and rolls it back after a time.
func (f *canaryFleet) applyFor(ctx context.Context, changes []*musterv1.Change, d time.Duration) error {
	began := time.Now()
	resp, err := f.Admin.Commit(ctx, &musterv1.CommitRequest{Group: "default", Changes: changes})
	if err != nil {
		return err
	}
	time.Sleep(time.Until(began.Add(d)))
	_, err = f.Admin.Rollback(ctx, &musterv1.RollbackRequest{Group: "default", ToRevision: resp.GetRevision() - 1})
	return err
}
