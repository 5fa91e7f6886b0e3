package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	streamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stream/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/cmd/muster/bootstrap"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/snapshot"
	envoytest "github.com/musterhq/muster/test/e2e/envoy"
	"github.com/musterhq/muster/wire"
)

// onServices serves a group of services, of which the first leads to node.
func onServices(services int, node net.Listener, measure func(*group, *proxyRun) error) error {
	dir, err := os.MkdirTemp("", "muster-bench-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	g, err := newGroup()
	if err != nil {
		return err
	}
	if err := errors.Join(g.services(services, false), g.commit(serviceChanges(0, int32(node.Addr().(*net.TCPAddr).Port), false)...)); err != nil {
		return err
	}
	_, server, servers, err := serveGroup(g, nil)
	if err != nil {
		return err
	}
	defer server.Stop()
	return measure(g, &proxyRun{dir: dir, servers: servers})
}

// handWritten compares a plain request with one to an Envoy that has the same bootstrap and cluster, but a plain listener.
func (r *runner) handWritten(ctx context.Context, node net.Listener) error {
	return onServices(1, node, func(g *group, run *proxyRun) error {
		listener, err := plainListener(g.snap)
		if err != nil {
			return err
		}
		next := g.snap.Version()
		next.Revision++
		_, server, servers, err := serveGroup(&group{snap: g.snap.Apply(next, []snapshot.Upsert{listener}, nil)}, nil)
		if err != nil {
			return err
		}
		defer server.Stop()
		var envoys []*proxy
		for i, one := range []*proxyRun{run, {dir: run.dir, servers: servers}} {
			p, err := startProxy(ctx, filepath.Join(run.dir, fmt.Sprint(i, ".out")), r.envoy, one.envoy)
			if err != nil {
				return err
			}
			defer p.stop()
			envoys = append(envoys, p)
		}
		ratio, err := r.pairedRatio(func(i int) (float64, error) { return envoys[i].sample(shapeBurst * proxyClients) })
		if err == nil {
			r.shapeRow("CPU for a plain request / with a hand-written listener", true, ratio, 1.5)
		}
		return err
	})
}

// plainListener returns the listener http as one would write it for the first service: with the same route, log,
// normalization and timeouts, and with forwarding headers by Envoy's own means.
func plainListener(snap *snapshot.Snapshot) (snapshot.Upsert, error) {
	decode := func(typeURL, name string, m proto.Message) error {
		compiled, found := snap.Set(typeURL, snapshot.View{Client: compile.ViewDelta}).Get(name)
		if !found {
			return fmt.Errorf("the group has no resource %s", name)
		}
		return proto.Unmarshal(compiled.Body, m)
	}
	listener, host, m := &listenerv3.Listener{}, &routev3.VirtualHost{}, &hcmv3.HttpConnectionManager{}
	if err := errors.Join(decode(wire.ListenerType, compile.ListenerHTTP, listener), decode(wire.VirtualHostType, compile.RouteConfig+"/"+gatewayHost+"|s0", host)); err != nil {
		return snapshot.Upsert{}, err
	}
	chain := listener.GetFilterChains()[0]
	chain.Filters = chain.Filters[len(chain.Filters)-1:]
	config := chain.Filters[0].GetTypedConfig()
	if err := config.UnmarshalTo(m); err != nil {
		return snapshot.Upsert{}, err
	}
	host.Domains = []string{gatewayHost}
	m.RouteSpecifier = &hcmv3.HttpConnectionManager_RouteConfig{RouteConfig: &routev3.RouteConfiguration{
		VirtualHosts: []*routev3.VirtualHost{host}, IgnorePortInHostMatching: true, ValidateClusters: wrapperspb.Bool(false),
		RequestHeadersToAdd: []*corev3.HeaderValueOption{
			{Header: &corev3.HeaderValue{Key: "x-real-ip", Value: "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%"}},
			{Header: &corev3.HeaderValue{Key: "x-forwarded-host", Value: "%REQ(:AUTHORITY)%"}},
		},
	}}
	m.EarlyHeaderMutationExtensions, m.LocalReplyConfig = nil, nil
	m.SkipXffAppend, m.XffNumTrustedHops, m.AppendXForwardedPort = false, 0, true
	m.HttpFilters = m.HttpFilters[len(m.HttpFilters)-1:] // the router
	m.AccessLog = slices.DeleteFunc(m.AccessLog, func(l *accesslogv3.AccessLog) bool {
		return !l.GetTypedConfig().MessageIs((*streamv3.StdoutAccessLog)(nil))
	})
	if err := config.MarshalFrom(m); err != nil {
		return snapshot.Upsert{}, err
	}
	body, err := proto.Marshal(listener)
	return snapshot.Upsert{Key: compile.Key{TypeURL: wire.ListenerType, Name: compile.ListenerHTTP}, Body: body}, err
}

// unusedClusters compares the heap of an Envoy with that of one whose workers build every cluster at once.
func (r *runner) unusedClusters(ctx context.Context, node net.Listener) error {
	clusters := r.size(5000, 200)
	return onServices(clusters, node, func(_ *group, run *proxyRun) error {
		deferred, err1 := r.heapOfEnvoy(ctx, run, true)
		eager, err2 := r.heapOfEnvoy(ctx, run, false)
		if err := errors.Join(err1, err2); err != nil {
			return err
		}
		r.shapeRow(fmt.Sprintf("Heap with %d unused clusters and 8 workers / without deferred clusters", clusters), true, deferred/eager, 0.75)
		return nil
	})
}

func (r *runner) heapOfEnvoy(ctx context.Context, run *proxyRun, deferred bool) (float64, error) {
	admin, err := freePort()
	if err != nil {
		return 0, err
	}
	p, err := startProxy(ctx, filepath.Join(run.dir, "envoy.out"), r.envoy, func(port int) ([]string, error) {
		text, err := bootstrap.Envoy{
			Group: "group", NodeID: fmt.Sprint("envoy-", port), Servers: []string{run.servers}, ListenAddress: "127.0.0.1", HTTPPort: port, AdminPort: admin,
		}.YAML()
		if err != nil {
			return nil, err
		}
		const field = "enable_deferred_cluster_creation: "
		args, err := run.envoyArguments("envoy.yaml", strings.Replace(string(text), field+"true", fmt.Sprint(field, deferred), 1))
		args[slices.Index(args, "--concurrency")+1] = "8"
		return args, err
	})
	if err != nil {
		return 0, err
	}
	defer p.stop()
	body, err := envoytest.Admin{Addr: loopback(admin)}.Get(ctx, "/memory")
	if err != nil {
		return 0, err
	}
	var memory struct {
		Allocated float64 `json:"allocated,string"`
	}
	err = json.Unmarshal(body, &memory)
	return memory.Allocated, err
}
