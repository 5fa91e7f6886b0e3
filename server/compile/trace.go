package compile

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
	"strconv"
	"strings"
	"unicode"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/claim"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/routing"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// masked replaces a value that depends on a secret.
const masked = "***"

// requestTrace explains one request.
type requestTrace struct {
	*Compiled
	view  state.View
	req   routing.Request
	match routing.Match
	out   *musterv1.TraceRequestResponse
	// catchAll is the part of the catch-all that the matcher has got last.
	catchAll *Resource
	// preflighted is set once a cors plugin has responded.
	preflighted bool
}

// Trace explains how data planes handle a request, for the server's TraceRequest. v must be the view that
// c was compiled from. The result has no secrets, and no revision.
func (c *Compiled) Trace(v state.View, req routing.Request, matcher routing.Matcher) (*musterv1.TraceRequestResponse, error) {
	t := &requestTrace{Compiled: c, view: v, req: req, out: &musterv1.TraceRequestResponse{}}
	if why := c.Report(0).GetWithheld(); why != "" {
		t.note("Data planes would not receive this revision: %s", why)
	}
	listener, err := t.listener()
	if listener == nil {
		return t.out, err
	}
	routes := c.effective(Key{wire.RouteConfigurationType, RouteConfig})
	if routes == nil {
		return nil, errors.New("the group has no route configuration")
	}
	if t.match, err = matcher(routing.Config{Listener: listener.Body, RouteConfiguration: routes.Body, VirtualHosts: t.virtualHosts}, req); err != nil {
		return nil, err
	}
	t.out.Ssl, t.out.Path = sslOfSecret(t.match.Certificate), t.match.Path
	t.out.SslKey = shownKey(v, resource.Key{Kind: musterv1.Kind_KIND_SSL, ID: t.out.GetSsl()})
	t.noteClaim()
	if t.match.ProxyProtocol {
		t.note("The connection must begin with a PROXY protocol header.")
	}
	if t.match.ClientCertificate {
		t.note("The TLS handshake requires a client certificate.")
	}
	if host, _, _ := strings.Cut(req.Host, ":"); req.TLS && !strings.EqualFold(strings.TrimSuffix(host, "."), req.ServerName) {
		t.note("The Host is not the TLS server name. If its own ssl requires client certificates, the response is 421.")
	}
	if strings.ContainsFunc(req.Target, func(r rune) bool { return r > unicode.MaxASCII }) {
		t.note("The URL has unescaped non-ASCII characters. Over HTTP/1.1, Envoy responds with 400 unless the client escapes them.")
	}
	path, _, _ := strings.Cut(req.Target, "?")
	if t.plugins().KeepsSlashes() && strings.Contains(path, "//") && (t.match.AmbiguousSlashes || !strings.Contains(t.match.Path, "//")) {
		t.note("On Envoy the status may be another: it redirects to the merged path with 308 if that path's route has other plugins than the one for the path as sent.")
	}
	switch {
	case t.match.NoChain && req.ServerName == "":
		t.reject(0, "the TLS handshake fails: an IP address is not sent as a server name, and the listener has no default certificate")
	case t.match.NoChain:
		t.reject(0, "the TLS handshake fails: the listener has no certificate for "+req.ServerName)
	case t.match.AmbiguousSlashes:
		t.reject(400, "the path has escaped or repeated slashes, by which an upstream could read it as one with other guards, a dot segment or a host, or which the route's rewrite cannot keep")
	case t.match.Rejected != 0:
		t.reject(t.match.Rejected, "the method, path or headers are invalid or too large")
	default:
		err = t.routed()
	}
	return t.out, err
}

func (t *requestTrace) note(format string, args ...any) {
	t.out.Notes = append(t.out.Notes, fmt.Sprintf(format, args...))
}

// noteClaim says which certificate an ssl with acme has for the server name.
func (t *requestTrace) noteClaim() {
	e, found := t.view.Get(resource.Key{Kind: musterv1.Kind_KIND_SSL, ID: t.out.GetSsl()})
	if !found {
		return
	}
	claims := claim.Of(e.Resource.GetSsl())
	for _, name := range tiersOf(lower(t.req.ServerName)) {
		if c := (claim.Claim{Issuer: e.Resource.GetSsl().GetAcme(), Name: name}); slices.Contains(claims, c) {
			if source := c.Secret(t.view.Secret).Source; source != claim.Issued {
				t.note("The issuer %s has not delivered a certificate for %s yet, so the %s one is served. See `muster acme status`.", c.Issuer, name, source)
			}
			return
		}
	}
}

func (t *requestTrace) respond(status int, reason string) {
	t.out.Outcome, t.out.Status, t.out.Reason = musterv1.TraceOutcome_TRACE_OUTCOME_RESPONDED, uint32(status), reason
}

func (t *requestTrace) reject(status int, reason string) {
	t.out.Outcome, t.out.Status, t.out.Reason = musterv1.TraceOutcome_TRACE_OUTCOME_REJECTED, uint32(status), reason
}

// listener returns the listener of the request, or nil if that ends the trace.
func (t *requestTrace) listener() (*Resource, error) {
	scheme := ListenerHTTP
	if t.req.TLS {
		scheme = ListenerHTTPS
	}
	id, port := t.req.Listener, int32(t.req.Port)
	for e := range t.view.All(musterv1.Kind_KIND_LISTENER) {
		if id == "" && e.Resource.GetListener().GetPort() == port {
			id = e.Key.ID
		}
	}
	if id == "" && t.effective(Key{wire.ListenerType, streamPrefix + strconv.Itoa(int(port))}) != nil {
		t.reject(0, fmt.Sprintf("port %d belongs to stream routes, which do not see HTTP requests", port))
		return nil, nil
	}
	if raw := t.rawListenerOn(t.req.Port); id == "" && raw != nil {
		t.reject(0, fmt.Sprintf("port %d belongs to %s, whose requests are not traced", port, raw.Origins[0]))
		return nil, nil
	}
	t.out.Listener = cmp.Or(id, scheme)
	l := defaultListener(t.out.Listener)
	if e, found := t.view.Get(listenerKey(t.out.Listener)); found {
		l, t.out.ListenerKey = e.Resource.GetListener(), display.Key(e.Resource)
	} else if l.GetPort() == 0 {
		return nil, &routing.FieldError{Field: "listener", Reason: "must be http, https or the id of one of the group's listeners"}
	}
	if id == "" && !slices.Contains([]int32{0, 80, 443, l.GetPort()}, port) {
		t.note("No listener has port %d. The trace assumes that it leads to the listener %s.", port, scheme)
	}
	found := t.effective(Key{wire.ListenerType, listenerName(l)})
	switch protocol := cmp.Or(l.GetProtocol(), ListenerHTTP); {
	case protocol != scheme:
		t.reject(0, fmt.Sprintf("the listener's protocol is %s, not %s", protocol, scheme))
	case found == nil && t.req.TLS:
		t.reject(0, "the connection fails: the listener has no certificate, so data planes do not open its port")
	case found == nil:
		t.reject(0, "the connection fails: the listener cannot be compiled")
	default:
		return found, nil
	}
	return nil, nil
}

// rawListenerOn returns the listener of an xds_resource that has a port, or nil.
func (c *Compiled) rawListenerOn(port uint16) (found *Resource) {
	c.raw.Root().WalkPrefix(outKey(Key{TypeURL: wire.ListenerType}), func(_ []byte, r *Resource) bool {
		l := &listenerv3.Listener{}
		if port != 0 && proto.Unmarshal(r.Body, l) == nil && l.GetAddress().GetSocketAddress().GetPortValue() == uint32(port) {
			found = r
		}
		return found != nil
	})
	return found
}

// routed explains a request that reaches the routes.
func (t *requestTrace) routed() error {
	if len(t.match.Routes) == 0 {
		t.noRoute(nil)
		return nil
	}
	first := t.match.Routes[0]
	vhost := t.virtualHost(t.match.VirtualHost)
	var service *musterv1.Service
	var route *musterv1.Route
	raw := len(vhost.Origins) > 0 && vhost.Origins[0].Kind == musterv1.Kind_KIND_XDS_RESOURCE
	if p := t.placementOf(vhost, first.Route); p != nil {
		service, route = t.served(p.route.ID)
		t.out.Route = t.tracedRoute(service, route, p.pattern)
	} else if raw {
		t.note("The request is routed by %s. Its filters are not listed.", vhost.Origins[0])
	}
	closed := slices.IndexFunc(t.faults, func(f fault) bool { return f.effect == closedRoute && f.object.ID == route.GetId() })
	nowhere := first.GetRoute().GetCluster() == missingCluster
	if needsOriginalPath(first.Route) {
		t.note("Only the embedded gateway forwards the original path, as traced. Envoy responds with 503.")
	}
	switch {
	case !raw && first.GetDirectResponse().GetBodyFormat() != nil && !first.RefusesUpgrade:
		t.respond(first.Status, "data planes respond to the ACME challenges of this name themselves; no route or global rule applies, except for logs and metrics")
		return nil
	case t.refusesPlainHTTP(first.Route):
		t.respond(403, "the host's ssl requires client certificates, so it is not served over plain HTTP; see client.allow_plain_http")
		return nil
	case nowhere && route == nil:
		t.noRoute(first.Route)
		if first.RefusesUpgrade {
			t.out.Status = 403
		}
		return nil
	case first.RefusesUpgrade:
		t.respond(403, "the route does not accept WebSockets; see enable_websocket")
		return nil
	case raw && first.Status != 0:
		t.respond(first.Status, "the route responds itself")
	case first.GetName() == "" && first.Status == 405:
		t.reject(405, "the method TRACE is never forwarded")
	case first.GetName() == "" && first.Status == 400:
		t.reject(400, "the request is ambiguous: an upstream could read its path, method or parameters differently, and so bypass a route's conditions or plugins")
		return nil
	case first.GetName() == "" && route == nil && first.Status/100 == 3:
		t.respond(first.Status, "a global rule redirects plain HTTP to HTTPS")
	case needsOriginalPath(first.Route) && first.Status == 400:
		t.reject(400, "the original path has a segment . or .., begins with two slashes, or the route's rewrite would treat it differently from the normalized path")
		return nil
	case closed >= 0:
		t.respond(first.Status, "the route cannot be compiled; `muster dp status` shows why")
		service, route = nil, nil
	case nowhere:
		t.respond(503, "the route has no upstream")
	case first.Status != 0:
		t.respond(first.Status, "the route responds itself, as its plugins specify")
	default:
		t.out.Outcome = musterv1.TraceOutcome_TRACE_OUTCOME_FORWARDED
	}
	t.listPlugins(service, route, first.Route)
	if t.preflighted {
		return nil
	}
	for _, r := range t.match.Routes {
		if t.rewritesWithSecret(service, route) {
			r.UpstreamPath = masked
		}
		if a := r.Route.GetRoute(); r.Route.GetTypedPerFilterConfig()[wire.PathFilter] != nil && a.GetPrefixRewrite() == "" && a.GetRegexRewrite() == nil {
			r.UpstreamPath = ""
			t.note("The path for the upstream is not traced: proxy-rewrite computes it for each request, and responds with 400 if it has a segment . or .. in it.")
		}
		if err := t.addUpstreams(r); err != nil {
			return err
		}
	}
	return nil
}

// noRoute explains a request that no route of the group takes. matched is the Envoy route, if any.
func (t *requestTrace) noRoute(matched *routev3.Route) {
	t.out.Outcome, t.out.Status, t.out.Reason = musterv1.TraceOutcome_TRACE_OUTCOME_NO_ROUTE, 404, "no route matches"
	t.listPlugins(nil, nil, matched)
	if !t.preflighted {
		t.out.NearMisses = t.nearMisses()
	}
}

// placementOf returns the placement that an Envoy route of a virtual host comes from, or nil. Names do not
// tell, because routes of different services may share one.
func (t *requestTrace) placementOf(vhost *Resource, r *routev3.Route) (best *placement) {
	encoded, tiers := encodedRoutes(r), tiersOf(t.match.Host)
	for _, key := range vhost.Origins {
		if key.Kind != musterv1.Kind_KIND_ROUTE {
			continue
		}
		placed, _ := t.routes.Get([]byte(key.ID))
		for _, p := range placed.placements {
			rank := slices.Index(tiers, p.tier)
			if rank < 0 || (!bytes.Contains(p.body, encoded) && !bytes.Contains(p.open, encoded)) {
				continue
			}
			if best == nil || cmp.Or(cmp.Compare(rank, slices.Index(tiers, best.tier)), byOrder(p, best)) < 0 {
				best = p
			}
		}
	}
	return best
}

// served returns a route and its service, which may be nil, with their secrets.
func (t *requestTrace) served(id string) (service *musterv1.Service, route *musterv1.Route) {
	if e, found := t.view.Get(resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: id}); found {
		route = e.Served().GetRoute()
	}
	if e, found := t.view.Get(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: route.GetServiceId()}); found {
		service = e.Served().GetService()
	}
	return service, route
}

func (t *requestTrace) tracedRoute(service *musterv1.Service, route *musterv1.Route, p pattern) *musterv1.TracedRoute {
	return &musterv1.TracedRoute{
		Id: route.GetId(), Name: route.GetName(), ServiceId: service.GetId(), ServiceName: service.GetName(), Uri: p.String(),
		Key:        shownKey(t.view, resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: route.GetId()}),
		ServiceKey: shownKey(t.view, resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: service.GetId()}),
	}
}

// anyPath returns a match of conditions alone.
func anyPath(c *conditions) *routev3.RouteMatch {
	m := &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: "/"}}
	c.apply(m)
	return m
}

// addUpstreams adds where a route forwards to, if it does. Only raw routes have weighted clusters.
func (t *requestTrace) addUpstreams(r routing.Route) error {
	clusters := r.GetRoute().GetWeightedClusters().GetClusters()
	if name := r.GetRoute().GetCluster(); name != "" && name != missingCluster {
		return t.addUpstream(name, r.Share, r.UpstreamPath)
	}
	var total float64
	for _, c := range clusters {
		total += float64(c.GetWeight().GetValue())
	}
	for _, c := range clusters {
		if weight := float64(c.GetWeight().GetValue()); weight > 0 {
			if err := t.addUpstream(c.GetName(), r.Share*weight/total, r.UpstreamPath); err != nil {
				return err
			}
		}
	}
	return nil
}

func (t *requestTrace) addUpstream(name string, share float64, path string) (err error) {
	up := &musterv1.TracedUpstream{Cluster: name, Percent: math.Round(share*1e4) / 100, Path: path}
	t.out.Upstreams = append(t.out.Upstreams, up)
	found := t.effective(Key{wire.ClusterType, name})
	if found == nil {
		t.note("The cluster %s does not exist, so the response is 503.", name)
		return nil
	}
	up.Source, up.SourceName = sourceOf(t.view, found)
	if up.Nodes, err = t.publicNodes(t.view, found); len(up.Nodes) == 0 {
		t.note("The upstream %s has no nodes, so the response is 503.", name)
	}
	return err
}

// publicNodes returns the nodes of a cluster as they are configured, with addresses from secrets masked. A query to a
// registry stands for its nodes, as one without a weight.
func (c *Compiled) publicNodes(v state.View, r *Resource) (nodes []*musterv1.TracedNode, err error) {
	cluster := &clusterv3.Cluster{}
	err = proto.Unmarshal(r.Body, cluster)
	assignment := cluster.GetLoadAssignment()
	if endpoints := c.effective(Key{wire.EndpointType, r.Name}); endpoints != nil && assignment == nil {
		assignment = &endpointv3.ClusterLoadAssignment{}
		err = errors.Join(err, proto.Unmarshal(endpoints.Body, assignment))
	}
	if err != nil {
		return nil, fmt.Errorf("cluster %s: %w", r.Name, err)
	}
	secrets := secretsOfOrigin(v, r)
	if q, found := c.queryOf(cluster); found {
		return []*musterv1.TracedNode{{Address: publicQuery(q, secrets)}}, nil
	}
	for _, locality := range assignment.GetEndpoints() {
		for _, e := range locality.GetLbEndpoints() {
			socket := e.GetEndpoint().GetAddress().GetSocketAddress()
			address := net.JoinHostPort(socket.GetAddress(), strconv.Itoa(int(socket.GetPortValue())))
			if slices.ContainsFunc(secrets, func(secret string) bool { return strings.Contains(secret, lower(socket.GetAddress())) }) {
				address = masked
			}
			nodes = append(nodes, &musterv1.TracedNode{Address: address, Weight: max(1, e.GetLoadBalancingWeight().GetValue()), Backup: locality.GetPriority() > 0})
		}
	}
	return nodes, nil
}

// sourceOf returns the key and name of the object that a resource comes from; nil if it has none.
func sourceOf(v state.View, r *Resource) (*musterv1.ResourceKey, string) {
	if len(r.Origins) == 0 {
		return nil, ""
	}
	return cmp.Or(shownKey(v, r.Origins[0]), r.Origins[0].Proto()), nameOf(v, r.Origins[0])
}

// shownKey returns a key with its display name; nil if the view lacks the object.
func shownKey(v state.View, key resource.Key) *musterv1.ResourceKey {
	if e, found := v.Get(key); found {
		return display.Key(e.Resource)
	}
	return nil
}

// nameOf returns the name of an object that has plugins or an upstream; "" if it has none.
func nameOf(v state.View, key resource.Key) string {
	e, found := v.Get(key)
	if !found {
		return ""
	}
	r := e.Resource
	return cmp.Or(r.GetRoute().GetName(), r.GetService().GetName(), r.GetPluginConfig().GetName(), r.GetUpstream().GetName(), r.GetStreamRoute().GetName())
}

// secretsOfOrigin returns the secrets of the object that a resource comes from, in lower case.
func secretsOfOrigin(v state.View, r *Resource) (secrets []string) {
	if len(r.Origins) == 0 {
		return nil
	}
	if e, found := v.Get(r.Origins[0]); found {
		for _, ref := range resource.SecretRefs(e.Resource) {
			secret, _ := v.Secret(ref)
			secrets = append(secrets, lower(secret))
		}
	}
	return secrets
}
