package main

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/join"
	"github.com/musterhq/muster/test/chaos/oracle"
)

const (
	clusterType  = "type.googleapis.com/envoy.config.cluster.v3.Cluster"
	endpointType = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment"
	hostType     = "type.googleapis.com/envoy.config.route.v3.VirtualHost"
)

// plane is a data plane that applies whole revisions and keeps them on disk.
type plane struct {
	id, group string
	servers   []string
	keeper    *join.Keeper
	saw       *oracle.Planes
	cacheDir  string

	mu     sync.Mutex
	client *dataplane.Client
	cancel context.CancelFunc
	done   chan struct{}
	// slow makes each change take this long.
	slow time.Duration
	// refuse makes the plane refuse every change, as a whole.
	refuse bool
}

// xdsServers are the addresses at which servers may be.
func (l *lab) xdsServers() []string {
	var out []string
	for _, h := range l.hosts {
		out = append(out, h.addr(xdsPort))
	}
	return out
}

var quickDial = grpc.WithConnectParams(grpc.ConnectParams{
	Backoff:           backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1.5, Jitter: 0.2, MaxDelay: 200 * time.Millisecond},
	MinConnectTimeout: 500 * time.Millisecond,
})

// start begins the data plane, from its cache if there is one.
func (p *plane) start() error {
	client, err := dataplane.New(dataplane.Config{
		Servers: p.servers, Group: p.group, NodeID: p.id, RenewTLS: p.keeper.TLS,
		Handler: dataplane.HandlerFunc(p.apply), Manifest: dataplane.ManifestRequired,
		CacheDir: p.cacheDir, Logger: slog.New(slog.NewTextHandler(io.Discard, nil)),
		DialOptions: []grpc.DialOption{quickDial, p.keeper.DialOption()},
		Timing: dataplane.Timing{
			BackoffMin: 50 * time.Millisecond, BackoffMax: 300 * time.Millisecond,
			Connect: time.Second, FirstResponse: 2 * time.Second, Keepalive: 10 * time.Second,
		},
	})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	p.mu.Lock()
	p.client, p.cancel, p.done = client, cancel, done
	p.mu.Unlock()
	go func() {
		defer close(done)
		_ = client.Run(ctx) // it says what is wrong by not converging
	}()
	return nil
}

// stop ends the data plane; what it kept on disk stays.
func (p *plane) stop() {
	p.mu.Lock()
	cancel, done := p.cancel, p.done
	p.mu.Unlock()
	if cancel != nil {
		cancel()
		<-done
	}
}

func (p *plane) set(slow time.Duration, refuse bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.slow, p.refuse = slow, refuse
}

// version is what is in service.
func (p *plane) version() (oracle.Version, bool) {
	p.mu.Lock()
	client := p.client
	p.mu.Unlock()
	st := client.Status()
	return oracle.Version{Epoch: st.Epoch, Revision: st.Revision}, st.Configured
}

func (p *plane) apply(ctx context.Context, u *dataplane.Update) error {
	p.mu.Lock()
	slow, refuse := p.slow, p.refuse
	p.mu.Unlock()
	if slow > 0 {
		sleep.For(ctx, slow)
	}
	if refuse && !u.Cached {
		return fmt.Errorf("this data plane refuses everything for now")
	}
	s := oracle.Snapshot{Plane: p.id, Group: p.group, At: oracle.Version{Epoch: u.Epoch, Revision: u.Revision}}
	for _, t := range u.State.Types() {
		for r := range u.State.All(t) {
			s.Resources = append(s.Resources, oracle.Resource{TypeURL: t, Name: r.Name, Version: r.Version, Body: r.Body.GetValue()})
			slotValue(p.group, t, r.Body.GetValue(), &s.Endpoints, &s.Routes)
		}
	}
	p.saw.Saw(s)
	return nil
}

// slotValue reads the value of a slot out of a resource that tells one.
func slotValue(group, typeURL string, body []byte, endpoints, routes *oracle.Values) {
	switch typeURL {
	case endpointType:
		var a endpointv3.ClusterLoadAssignment
		if proto.Unmarshal(body, &a) != nil {
			return
		}
		slot, ok := slotOf(group, strings.TrimPrefix(a.GetClusterName(), "service/"))
		if !ok {
			return
		}
		for _, l := range a.GetEndpoints() {
			for _, e := range l.GetLbEndpoints() {
				endpoints[slot], _ = valueOf(e.GetEndpoint().GetAddress().GetSocketAddress().GetAddress())
			}
		}
	case hostType:
		var v routev3.VirtualHost
		if proto.Unmarshal(body, &v) != nil {
			return
		}
		for _, r := range v.GetRoutes() {
			cluster := r.GetRoute().GetCluster()
			slot, ok := slotOf(group, strings.TrimPrefix(cluster, "service/"))
			if !ok {
				continue
			}
			path := r.GetMatch().GetPath()
			if n, err := strconv.ParseUint(strings.TrimPrefix(path, "/v/"), 10, 32); err == nil {
				routes[slot] = uint32(n)
			}
		}
	}
}

func slotOf(group, id string) (int, bool) {
	rest, ok := strings.CutPrefix(id, group+"-")
	slot, err := strconv.Atoi(rest)
	return slot, ok && err == nil && slot >= 0 && slot < oracle.Slots
}

// fleet is the data planes of a schedule.
type fleet struct {
	saw    *oracle.Planes
	planes []*plane
	raws   []*rawPlane
	// strangers are identities by group, for data planes that start when nobody can join.
	strangers map[string]*join.Keeper
}

// newFleet starts two data planes and a raw one for each group.
func newFleet(ctx context.Context, ids *identities, dir string) (_ *fleet, err error) {
	f := &fleet{saw: oracle.NewPlanes(groups), strangers: map[string]*join.Keeper{}}
	for _, g := range groups {
		for i := range 2 {
			p := &plane{id: fmt.Sprintf("dp-%s-%d", g, i), group: g, servers: ids.xdsServers(), saw: f.saw, cacheDir: filepath.Join(dir, fmt.Sprintf("cache-%s-%d", g, i))}
			if p.keeper, err = ids.join(ctx, g, p.id); err != nil {
				return f, err
			}
			if err := p.start(); err != nil {
				return f, err
			}
			f.planes = append(f.planes, p)
		}
		keeper, err := ids.join(ctx, g, "raw-"+g)
		if err != nil {
			return f, err
		}
		raw := newRawPlane(keeper, f.saw, g, ids.xdsServers())
		raw.start()
		f.raws = append(f.raws, raw)
	}
	return f, f.joinStrangers(ctx, ids)
}

// joinStrangers replaces the strangers by new ones.
func (f *fleet) joinStrangers(ctx context.Context, ids *identities) (err error) {
	for _, g := range groups {
		if f.strangers[g], err = ids.join(ctx, g, fmt.Sprintf("new-%s-%d", g, ids.now().Milliseconds())); err != nil {
			return err
		}
	}
	return nil
}

func (f *fleet) close() {
	for _, p := range f.planes {
		p.stop()
	}
	for _, r := range f.raws {
		r.stop()
	}
}

// behind names a data plane that does not hold what a group holds, if any.
func (f *fleet) behind(last map[string]oracle.Op) string {
	for _, p := range f.planes {
		want := oracle.Version{Epoch: last[p.group].Epoch, Revision: last[p.group].Revision}
		if v, ok := p.version(); !ok || v != want {
			return fmt.Sprintf("data plane %s is at %s, the group at %s (%v)", p.id, v, want, p.lastError())
		}
	}
	for _, r := range f.raws {
		if got := r.values(); got != last[r.group].Values {
			return fmt.Sprintf("data plane %s holds %#x, the group %#x (%v)", r.id, got, last[r.group].Values, r.lastError())
		}
	}
	return ""
}

func (p *plane) lastError() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.client.Status().LastError
}
