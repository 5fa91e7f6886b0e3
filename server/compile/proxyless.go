package compile

import (
	"context"
	"regexp"
	"slices"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	faultv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/fault/v3"
	routerv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/router/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"

	"github.com/musterhq/muster/internal/radix"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// Proxyless is a group's compilation for gRPC's own xDS clients, beside that for
// gateways, and made only for groups that have such clients: a Listener for each
// service, its routes, clusters and endpoints. It is immutable; all methods are
// safe for concurrent use.
type Proxyless struct {
	// base holds what was compiled, and the raw xDS resources.
	base *Compiled
	// services holds the compiled services, by id.
	services *radix.Tree[*grpcService]
	// serviceOf is the service of each route, by the route's id.
	serviceOf *radix.Tree[string]
	// named are the ids of services by name and id, for clients that ask by name.
	named *radix.Tree[string]
	// rules are the warnings about the global rules.
	rules resource.Problems
}

// grpcService is a compiled service.
type grpcService struct {
	name string
	// hasFaults says whether its Listener needs the filter for faults.
	hasFaults bool
	warnings  resource.Problems
	upstreams grpcUpstreams
}

// EmptyProxyless is the compilation of a group that has never been compiled.
func EmptyProxyless() *Proxyless {
	return &Proxyless{base: Empty(), services: radix.New[*grpcService](), serviceOf: radix.New[string](), named: radix.New[string]()}
}

// FullProxyless compiles a whole view; the Delta holds everything.
func FullProxyless(v state.View) (*Proxyless, Delta) {
	return EmptyProxyless().Next(v, allOf(v))
}

// Next compiles the view that differs from the one p was compiled from by the
// changes. It costs O(the services touched, with their routes). A change of nodes or labels mostly costs only the services' clusters.
func (p *Proxyless) Next(v state.View, changes []state.Change) (*Proxyless, Delta) {
	t := p.txn(v)
	t.compile(changes)
	return t.finish()
}

// NextWithin is to Next what Compiled.NextWithin is. The limit's Bytes must be set.
func (p *Proxyless) NextWithin(ctx context.Context, v state.View, changes []state.Change, limit Limit) (*Proxyless, Delta, error) {
	t := p.txn(v)
	if err := t.within(ctx, limit, func() { t.compile(changes) }); err != nil {
		return nil, Delta{}, err
	}
	next, delta := t.finish()
	return next, delta, nil
}

func (p *Proxyless) txn(v state.View) *grpcTxn {
	t := &grpcTxn{
		txn: p.base.txn(v), services: p.services.Txn(), serviceOf: p.serviceOf.Txn(), named: p.named.Txn(),
		dirty: map[string]bool{}, names: map[string]struct{}{}, rules: p.rules,
	}
	t.after = p.base.tree
	return t
}

func (t *grpcTxn) compile(changes []state.Change) {
	if !t.from.started {
		t.fixed()
	}
	rules := false
	for _, c := range changes {
		rules = rules || c.Key.Kind == musterv1.Kind_KIND_GLOBAL_RULE
		_, details := t.changedDetails(c)
		t.object(c.Key, details == nil)
	}
	for id, whole := range t.dirty {
		if whole || !t.serviceClusters(id) {
			t.service(id)
		}
	}
	for name := range t.names {
		t.alias(name)
	}
	if rules {
		t.rules = sortedProblems(t.grpcRules().warnings)
	}
}

func (t *grpcTxn) finish() (*Proxyless, Delta) {
	base, delta, _ := t.commit()
	return &Proxyless{base, t.services.Commit(), t.serviceOf.Commit(), t.named.Commit(), t.rules}, delta
}

// Warnings returns what gRPC clients cannot honour of the service with a listener's name and
// of the group's global rules. known is false if no service has the name; the group may have
// a raw listener of it.
func (p *Proxyless) Warnings(listener string) (warnings resource.Problems, known bool) {
	if _, raw := p.base.out.Get(outKey(Key{wire.ListenerType, listener})); !raw && p.base.effective(Key{wire.ListenerType, listener}) != nil {
		return nil, true
	}
	id := listener
	if _, found := p.services.Get([]byte(id)); !found {
		id, found = firstNamed(p.named.Root(), listener)
		if !found {
			return nil, false
		}
	}
	s, _ := p.services.Get([]byte(id))
	return append(slices.Clone(s.warnings), p.rules...), true
}

// The names of what gRPC clients get. They share none with gateways, so that a
// refusal or a status cannot be taken for a gateway's.
const grpcPrefix = "grpc/"

// ServerRoutes is the name of the routes of gRPC servers.
const ServerRoutes = grpcPrefix + "server"

// grpcNone is a cluster without endpoints. Some clients refuse a route configuration without
// a route, and others hang calls.
const grpcNone = grpcPrefix + "none"

// grpcTxn makes the next Proxyless.
type grpcTxn struct {
	*txn
	services         *radix.Txn[*grpcService]
	serviceOf, named *radix.Txn[string]
	// dirty are the services to compile, by id. The value is false if only details have changed: see txn.changedDetails.
	dirty map[string]bool
	// names are the listener names that may stand for another service.
	names map[string]struct{}
	rules resource.Problems
}

// fixed compiles what every group has.
func (t *grpcTxn) fixed() {
	none := &grpcUpstream{name: grpcNone, Upstream: &musterv1.Upstream{}}
	for _, r := range none.compile() {
		t.put(r)
	}
	t.put(Resource{Key: Key{wire.RouteConfigurationType, ServerRoutes}, Body: marshal(serverRoutes())})
}

// object marks the services that a changed object belongs to. whole is false if only its details have changed.
func (t *grpcTxn) object(key resource.Key, whole bool) {
	mark := func(service string) { t.dirty[service] = t.dirty[service] || whole }
	switch key.Kind {
	case musterv1.Kind_KIND_SERVICE:
		mark(key.ID)
	case musterv1.Kind_KIND_ROUTE:
		if id, found := t.serviceOf.Delete([]byte(key.ID)); found {
			mark(id)
		}
		if e, found := t.view.Get(key); found && e.Served().GetRoute().GetServiceId() != "" {
			id := e.Served().GetRoute().GetServiceId()
			t.serviceOf.Insert([]byte(key.ID), id)
			mark(id)
		} else {
			t.hold(key, nil)
		}
	case musterv1.Kind_KIND_UPSTREAM, musterv1.Kind_KIND_PLUGIN_CONFIG:
		for e := range t.view.Referrers(key) {
			if id := e.Served().GetService().GetId() + e.Served().GetRoute().GetServiceId(); id != "" {
				mark(id)
			} else if e.Key.Kind == musterv1.Kind_KIND_PLUGIN_CONFIG { // by its traffic-split
				t.object(e.Key, whole)
			}
		}
	case musterv1.Kind_KIND_XDS_RESOURCE:
		var x *musterv1.XdsResource
		if e, found := t.view.Get(key); found {
			x = e.Served().GetXdsResource()
		}
		t.rawResource(key, x)
	}
}

// service compiles a service with its routes.
func (t *grpcTxn) service(id string) {
	key := resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: id}
	old, had := t.services.Get([]byte(id))
	if had {
		t.named.Delete(namedKey(old.name, id))
		t.names[old.name] = struct{}{}
	}
	e, found := t.view.Get(key)
	if had != found {
		// The id is or was a name that another service is asked for by, perhaps.
		t.names[id] = struct{}{}
	}
	if !found || e.Served().GetService().GetType() == "stream" {
		t.services.Delete([]byte(id))
		t.hold(key, nil)
		for route := range t.view.RoutesOf(id) {
			t.hold(route.Key, nil)
		}
		return
	}
	c := t.grpcCompiler(e)
	resources := c.compile(t.view.RoutesOf(id))
	name := e.Served().GetService().GetName()
	t.services.Insert([]byte(id), &grpcService{name, c.hasFaults, sortedProblems(c.warnings), c.upstreams})
	t.named.Insert(namedKey(name, id), id)
	t.holdService(c, resources)
}

// serviceClusters compiles only the clusters of a service, and reports whether that is enough: routes and warnings get
// nothing from an upstream but what grpcUpstreams records.
func (t *grpcTxn) serviceClusters(id string) bool {
	old, had := t.services.Get([]byte(id))
	e, found := t.view.Get(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: id})
	if !had || !found {
		return false
	}
	c := t.grpcCompiler(e)
	resources := c.compile(func(yield func(*state.Entry) bool) {
		for _, id := range old.upstreams.firstUsers {
			if route, found := t.view.Get(resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: id}); found && !yield(route) {
				return
			}
		}
	})
	if c.upstreams.digest != old.upstreams.digest {
		t.meter.discard()
		return false
	}
	for i, r := range resources { // they lack the other routes
		kept, _ := t.out.Get(outKey(r.Key))
		resources[i] = *kept
	}
	t.holdService(c, resources)
	return true
}

// holdService puts the clusters that c has compiled into the compilation, with the other resources of its service.
func (t *grpcTxn) holdService(c *grpcCompiler, resources []Resource) {
	key := c.service.Key
	t.names[c.service.Served().GetService().GetName()] = struct{}{}
	t.hold(key, append(resources, c.clusters[key]...))
	for owner, clusters := range c.clusters {
		if owner != key {
			t.hold(owner, clusters)
		}
	}
}

// alias compiles a Listener for a service's name, since ids are often generated. Ids win over
// names; of services with one name the first by id has it.
func (t *grpcTxn) alias(name string) {
	if !askable.MatchString(name) {
		return
	}
	if _, isID := t.services.Get([]byte(name)); isID {
		return
	}
	key := Key{wire.ListenerType, name}
	id, found := firstNamed(t.named.Root(), name)
	if !found {
		t.drop(key)
		return
	}
	service := resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: id}
	e, _ := t.view.Get(service)
	compiled, _ := t.services.Get([]byte(id))
	t.put(Resource{Key: key, Origins: []resource.Key{service}, Body: marshal(grpcListener(name, grpcPrefix+serviceCluster(id), e.Revision, compiled.hasFaults))})
}

// askable matches names that clients may ask for. They are like ids.
var askable = regexp.MustCompile(`^[a-zA-Z0-9_.-]{1,256}$`)

func namedKey(name, id string) []byte { return []byte(name + "\x00" + id) }

func firstNamed(root *radix.Node[string], name string) (id string, found bool) {
	root.WalkPrefix(namedKey(name, ""), func(_ []byte, v string) bool {
		id, found = v, true
		return true
	})
	return id, found
}

// grpcListener is the Listener of a target `xds:///<name>`.
//
// marker, a revision, makes a Listener differ from a deleted one of the same name: grpc-js
// takes an equal one for unchanged and never uses it. It stands in stat_prefix, which grpc-js
// compares and does not use.
func grpcListener(name, routes string, marker uint64, faults bool) *listenerv3.Listener {
	filters := []*hcmv3.HttpFilter{grpcRouter()}
	if faults {
		filters = slices.Insert(filters, 0, &hcmv3.HttpFilter{Name: grpcFaultFilter, ConfigType: &hcmv3.HttpFilter_TypedConfig{TypedConfig: packed(&faultv3.HTTPFault{})}})
	}
	return &listenerv3.Listener{
		Name: name,
		ApiListener: &listenerv3.ApiListener{ApiListener: packed(&hcmv3.HttpConnectionManager{
			StatPrefix:     utoa(marker),
			RouteSpecifier: &hcmv3.HttpConnectionManager_Rds{Rds: &hcmv3.Rds{ConfigSource: ads(), RouteConfigName: routes}},
			HttpFilters:    filters,
		})},
	}
}

// grpcRouter is the filter that every chain must end with.
func grpcRouter() *hcmv3.HttpFilter {
	return &hcmv3.HttpFilter{
		Name:       "envoy.filters.http.router",
		ConfigType: &hcmv3.HttpFilter_TypedConfig{TypedConfig: packed(&routerv3.Router{})},
	}
}

// ServerListenerPrefix begins the name of the Listener that a gRPC server asks
// for; the address that it listens on follows. `muster bootstrap grpc` says so to
// the servers.
const ServerListenerPrefix = "grpc/server?xds.resource.listening_address="

// ServerListener returns the Listener of a gRPC server of the group by its name, which ends
// with an address, IP:port. A server may listen anywhere. It returns false for other names.
func ServerListener(name string) ([]byte, bool) {
	address, ok := serverAddress(name)
	if !ok {
		return nil, false
	}
	return marshal(&listenerv3.Listener{
		Name:    name,
		Address: address,
		FilterChains: []*listenerv3.FilterChain{{Filters: []*listenerv3.Filter{{
			Name: "envoy.filters.network.http_connection_manager",
			ConfigType: &listenerv3.Filter_TypedConfig{TypedConfig: packed(&hcmv3.HttpConnectionManager{
				StatPrefix:     "grpc",
				RouteSpecifier: &hcmv3.HttpConnectionManager_Rds{Rds: &hcmv3.Rds{ConfigSource: ads(), RouteConfigName: ServerRoutes}},
				HttpFilters:    []*hcmv3.HttpFilter{grpcRouter()},
			})},
		}}}},
	}), true
}

// socketAddress is an IP address and a port.
func socketAddress(ip string, port uint32) *corev3.Address {
	return &corev3.Address{Address: &corev3.Address_SocketAddress{SocketAddress: &corev3.SocketAddress{
		Address: ip, PortSpecifier: &corev3.SocketAddress_PortValue{PortValue: port},
	}}}
}
