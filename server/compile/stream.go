package compile

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	tlsinspectorv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/tls_inspector/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// streamIdle ends connections on which nothing moves, unless the upstream has timeouts.
const streamIdle = 10 * time.Minute

// streamRoute compiles the upstream of a stream route.
func (t *txn) streamRoute(key resource.Key, r *musterv1.StreamRoute) {
	t.streams = true
	var resources []Resource
	if r.GetUpstream() != nil {
		var problems resource.Problems
		resources, problems = clusterOf(streamCluster(r.GetId()), "upstream", r.GetUpstream(), connectTimeout(r.GetUpstream()), noTuning)
		t.problem(key, problems...)
	}
	t.own(key, resources)
}

// streamsOf has the stream routes compiled if a service has any.
func (t *txn) streamsOf(service string) {
	for range t.view.StreamRoutesOf(service) {
		t.streams = true
		return
	}
}

// scheduleStreams has the stream routes compiled if one of them uses a service or a shared upstream. It visits no other routes.
func (t *txn) scheduleStreams(key resource.Key) {
	if key.Kind == musterv1.Kind_KIND_SERVICE {
		t.streamsOf(key.ID)
	}
	if key.Kind != musterv1.Kind_KIND_UPSTREAM {
		return
	}
	for e := range t.view.All(musterv1.Kind_KIND_STREAM_ROUTE) {
		r := e.Served().GetStreamRoute()
		service, found := t.view.Get(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: r.GetServiceId()})
		if r.GetUpstreamId() == key.ID || (found && service.Served().GetService().GetUpstreamId() == key.ID) {
			t.streams = true
			return
		}
	}
}

// streamListeners compiles the listeners for connections: those of the group and one for each port
// that stream routes name. Envoy refuses a listener of which two filter chains match the same
// connections, so of several routes the first by id has them.
func (t *txn) streamListeners(objects map[string]*musterv1.Listener, ports ports) {
	listeners := map[string]*listenerv3.Listener{}
	origins := map[string][]resource.Key{}
	taken := map[string]resource.Key{}
	var resources []Resource
	for _, s := range t.streamChains(objects, ports) {
		name := listenerName(s.listener)
		match := s.chain.GetFilterChainMatch()
		what := name + " " + string(marshal(match))
		if other, found := taken[what]; found {
			t.problem(s.key, resource.Problem{Code: resource.CodeConflict, Message: other.String() + " matches the same connections", Hint: "give them another port, sni, server_addr or remote_addr"})
			continue
		}
		taken[what] = s.key
		resources = append(resources, discoverPlugins(s.key, s.chain)...)
		l := listeners[name]
		if l == nil {
			l = listener(s.listener)
			listeners[name] = l
			if s.listener.GetProtocol() != "" {
				origins[name] = []resource.Key{listenerKey(s.listener.GetId())}
			}
		}
		if (s.chain.GetTransportSocket() != nil || len(match.GetServerNames()) > 0) && l.ListenerFilters == nil {
			l.ListenerFilters = []*listenerv3.ListenerFilter{listenerFilter("envoy.filters.listener.tls_inspector", &tlsinspectorv3.TlsInspector{})}
		}
		l.FilterChains = append(l.FilterChains, s.chain)
		origins[name] = append(origins[name], s.key)
	}
	for _, name := range slices.Sorted(maps.Keys(listeners)) {
		resources = append(resources, Resource{Key: Key{wire.ListenerType, name}, Body: marshal(listeners[name]), Origins: origins[name]})
	}
	t.hold(resource.Key{Kind: musterv1.Kind_KIND_STREAM_ROUTE}, resources)
}

// streamChain is the filter chain of a stream route, and its listener.
type streamChain struct {
	key      resource.Key
	listener *musterv1.Listener
	chain    *listenerv3.FilterChain
}

// streamChains compiles the stream routes that have a listener. The closed ones come first:
// one of them may differ from an open one only in a condition that this version cannot read.
func (t *txn) streamChains(objects map[string]*musterv1.Listener, ports ports) []streamChain {
	var open, closed []streamChain
	for e := range t.view.All(musterv1.Kind_KIND_STREAM_ROUTE) {
		r := e.Served().GetStreamRoute()
		l, problem := t.listenerOf(r, objects, ports)
		if problem != nil {
			t.problem(e.Key, *problem)
			continue
		}
		if l == nil {
			t.fail(e.Key, leftOut, resource.Problems{{Path: "listener_id", Code: resource.CodeReference, Message: "its listener cannot be compiled"}})
			continue
		}
		causes := slices.Concat(t.obstacles(e.Key), t.obstacles(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: r.GetServiceId()}))
		chain, more, problem := t.streamChain(r, l)
		if problem != nil {
			t.problem(e.Key, *problem)
			more = append(more, *problem)
		}
		if t.fail(e.Key, closedStream, append(causes, more...)) {
			closed = append(closed, streamChain{e.Key, l, closedChain(r)})
		} else {
			t.meter.planMessage(e.Key, chain)
			open = append(open, streamChain{e.Key, l, chain})
		}
	}
	return append(closed, open...)
}

// closedChain closes the connections of a stream route: its cluster does not exist.
func closedChain(r *musterv1.StreamRoute) *listenerv3.FilterChain {
	proxy := &tcpproxyv3.TcpProxy{StatPrefix: "stream", ClusterSpecifier: &tcpproxyv3.TcpProxy_Cluster{Cluster: missingCluster}}
	return &listenerv3.FilterChain{
		FilterChainMatch: streamMatch(r),
		Filters:          []*listenerv3.Filter{{Name: "tcp", ConfigType: &listenerv3.Filter_TypedConfig{TypedConfig: packed(proxy)}}},
	}
}

// streamMatch matches the connections of a stream route. A condition that cannot be read is widened.
func streamMatch(r *musterv1.StreamRoute) *listenerv3.FilterChainMatch {
	match := &listenerv3.FilterChainMatch{
		SourcePrefixRanges: sourceRanges([]string{r.GetRemoteAddr()}),
		PrefixRanges:       sourceRanges([]string{r.GetServerAddr()}),
	}
	if sni := coveringHost(r.GetSni()); sni != "*" {
		match.ServerNames = []string{lower(sni)}
	}
	return match
}

// discoverPlugins moves the configurations of a stream route's plugins from its chain to ECDS
// resources, whose changes drain no connection.
func discoverPlugins(route resource.Key, chain *listenerv3.FilterChain) []Resource {
	var resources []Resource
	for _, f := range chain.Filters[:len(chain.Filters)-1] {
		config := f.GetTypedConfig()
		f.Name = streamCluster(route.ID) + "/" + f.Name
		f.ConfigType = &listenerv3.Filter_ConfigDiscovery{ConfigDiscovery: discoveredFilter(f.Name, config.TypeUrl).GetConfigDiscovery()}
		resources = append(resources, Resource{
			Key: Key{wire.ExtensionConfigType, f.Name}, Origins: []resource.Key{route},
			Body: marshal(&corev3.TypedExtensionConfig{Name: f.Name, TypedConfig: config}),
		})
	}
	return resources
}

// listenerOf is where a stream route gets connections: at a listener of the group, or at a port of
// its own. It returns nil if the group's listener has problems.
func (t *txn) listenerOf(r *musterv1.StreamRoute, objects map[string]*musterv1.Listener, ports ports) (*musterv1.Listener, *resource.Problem) {
	if id := r.GetListenerId(); id != "" {
		l := objects[id]
		if l != nil && !resource.ForConnections(l) {
			return l, &resource.Problem{Path: "listener_id", Code: resource.CodeReference, Message: listenerKey(id).String() + " is for HTTP requests, not for streams", Hint: "refer to one with protocol tcp or tls"}
		}
		return l, nil
	}
	l := &musterv1.Listener{Id: "port", Port: r.GetServerPort()}
	if l.GetPort() == 0 {
		return l, &resource.Problem{Path: "server_port", Code: resource.CodeRequired, Message: "is required without listener_id", Hint: "data planes listen on this port"}
	}
	if owner := ports.owner(l); owner != "" {
		return l, &resource.Problem{Path: "server_port", Code: resource.CodeConflict, Message: fmt.Sprintf("%s already listens on port %d", owner, l.GetPort()), Hint: "use another port, or set listener_id to a tcp or tls listener"}
	}
	return l, nil
}

// streamChain compiles the filter chain of a stream route. It also returns which of the objects that
// the chain needs cannot be served, and the route's own problem.
func (t *txn) streamChain(r *musterv1.StreamRoute, l *musterv1.Listener) (*listenerv3.FilterChain, resource.Problems, *resource.Problem) {
	var service *musterv1.Service
	if e, found := t.view.Get(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: r.GetServiceId()}); found {
		service = e.Served().GetService()
	}
	up, shared := upstreamOf(t.view, r.GetUpstream(), r.GetUpstreamId())
	key := resource.Key{Kind: musterv1.Kind_KIND_STREAM_ROUTE, ID: r.GetId()}
	cluster, owner, path := streamCluster(r.GetId()), key, "upstream"
	if up == nil {
		up, shared = upstreamOf(t.view, service.GetUpstream(), service.GetUpstreamId())
		cluster, owner = serviceCluster(r.GetServiceId()), resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: r.GetServiceId()}
	}
	if up == nil {
		return nil, nil, &resource.Problem{Code: resource.CodeRequired, Message: "neither the route nor its service has an upstream", Hint: "give one of them an upstream with nodes"}
	}
	if shared.ID != "" {
		cluster, owner, path = upstreamCluster(shared.ID), shared, ""
		if !slices.Contains([]string{"", "http", "tcp", "tls"}, up.GetScheme()) {
			return nil, nil, unsupported("upstream_id", shared.String()+" has the scheme "+up.GetScheme()+", which is for HTTP requests", "use an upstream with the scheme tcp or tls")
		}
	}
	if up.GetType() == "chash" {
		return nil, nil, unsupported("", "its upstream hashes on a request attribute, which connections do not have", "use an upstream of type roundrobin or least_conn")
	}
	t.warn(key, append(unweightedNodes(up).at(owner, path), streamDifferences(up, owner, path)...))
	idle := streamIdle
	if timeout := max(up.GetTimeout().GetRead(), up.GetTimeout().GetSend()); timeout > 0 {
		idle = seconds(timeout, streamIdle)
	}
	filters, problems := t.plugins.Streams(service, r)
	problems, warnings := problems.Warnings()
	if len(problems) > 0 {
		return nil, nil, &problems[0]
	}
	t.warn(key, warnings)
	chain := &listenerv3.FilterChain{
		FilterChainMatch: streamMatch(r),
		Filters: append(filters, &listenerv3.Filter{Name: "tcp", ConfigType: &listenerv3.Filter_TypedConfig{TypedConfig: packed(&tcpproxyv3.TcpProxy{
			StatPrefix:         "stream",
			ClusterSpecifier:   &tcpproxyv3.TcpProxy_Cluster{Cluster: cluster},
			IdleTimeout:        durationpb.New(idle),
			MaxConnectAttempts: wrapperspb.UInt32(connectAttempts(up)),
		})}}),
	}
	missing := append(missingClusters(t.out.Root(), []string{cluster}, nil), t.obstacles(shared)...)
	if r.GetTlsPassthrough() {
		return chain, missing, nil
	}
	ssl, problem := t.streamSsl(l, lower(r.GetSni()))
	if ssl == nil {
		return chain, missing, problem
	}
	context := tlsOf(ssl)
	context.CommonTlsContext.AlpnProtocols = nil
	chain.TransportSocket = socketOf(ssl, context)
	return chain, append(missing, t.sslProblems(ssl)...), nil
}

// connectAttempts does not grow with the nodes, because a changed filter chain drains its connections.
func connectAttempts(u *musterv1.Upstream) uint32 {
	return count(u.Retries, defaultRetries) + 1
}

// streamSsl returns the ssl that serves a server name, which is empty for all. It returns nil for plaintext.
func (t *txn) streamSsl(l *musterv1.Listener, sni string) (*musterv1.Ssl, *resource.Problem) {
	switch {
	case sni != "" && l.GetProtocol() == "tcp":
		return nil, &resource.Problem{Path: "sni", Code: resource.CodeConflict, Message: listenerKey(l.GetId()).String() + " has the protocol tcp, which has no SNI", Hint: "set its protocol to tls"}
	case sni == "" && l.GetProtocol() != "tls":
		return nil, nil
	case sni == "" && len(l.GetSslIds()) != 1:
		return nil, &resource.Problem{Path: "sni", Code: resource.CodeRequired, Message: "the certificate for the route's connections is ambiguous", Hint: "set sni, or give " + listenerKey(l.GetId()).String() + " exactly one ssl in ssl_ids"}
	}
	_, domain, _ := strings.Cut(sni, ".")
	var best, fallback *musterv1.Ssl
	for e := range t.view.All(musterv1.Kind_KIND_SSL) {
		s := e.Served().GetSsl()
		if !serves(s) || !offered(l, s.GetId()) || ofListeners(s) && len(l.GetSslIds()) == 0 {
			continue
		}
		names := snisOf(s)
		if sni == "" || slices.Contains(names, sni) {
			best = s
			break
		}
		if best == nil && slices.Contains(names, "*."+domain) {
			best = s
		}
		if fallback == nil && len(names) == 0 {
			fallback = s
		}
	}
	if best = cmp.Or(best, fallback); best == nil {
		return nil, &resource.Problem{Path: "sni", Code: resource.CodeReference, Message: "no ssl serves this name", Hint: "add one with a certificate for it"}
	}
	return best, nil
}
