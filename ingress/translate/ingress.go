package translate

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/musterhq/muster/convert"
	"github.com/musterhq/muster/internal/precedence"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// The priorities that package convert gives to the route of app-root, and to those for what no path of a
// host matches.
const appRootPriority, defaultBackendPriority, notFoundPriority = 2, -1, -2

// converted is what an Ingress or APISIX object converts to.
type converted struct {
	items        map[resource.Key]*Item
	certificates map[string]certificate // by host
	// contested are the matches and usernames that an older object may have too, with their descriptions.
	contested map[Key]string
	// sources are the paths of an Ingress that its routes are made of, by their ids.
	sources map[string]path
	// warnings are about what is not served as written, and events about what is.
	warnings, events []string
}

// isForeignGlobalRule reports whether an object is a global rule outside the controller's namespace.
func (t *translator) isForeignGlobalRule(u *unit) bool {
	return u.Kind == "ApisixGlobalRule" && u.Namespace != t.options.Service.Namespace
}

// convert converts an object. It can use only the Secrets, Services and canaries of its namespace.
func (t *translator) convert(u *unit) {
	u.converted = converted{certificates: map[string]certificate{}, contested: map[Key]string{}, sources: map[string]path{}}
	if t.isForeignGlobalRule(u) {
		return
	}
	backends := map[string]backend{}
	converter := t.converterFor(u, func(namespace, name, port string) (*musterv1.Node, error) {
		if namespace != u.Namespace {
			return nil, errors.New("the Service " + name + " is in another namespace")
		}
		b, f := t.backend(Key{"Service", namespace, name}, port)
		if f != nil {
			return nil, errors.New(f.message)
		}
		backends[name+":"+port] = b
		return &musterv1.Node{Host: name + ":" + port}, nil
	})
	converter.Host = func(name string) convert.Host { return t.settings(u, name) }
	converter.Omitted = func(configMap string) string { return t.omittedEntry(u.Namespace, configMap) }
	converter.DefaultCertificate = placeholderCertificate()
	if u.Kind == "Ingress" {
		converter.Inherited = t.inherited(u.class)
		converter.Policies = func(kind, targetKind, name string) []string {
			t.usePolicies(kind, Key{targetKind, u.Namespace, name}, u.class.Key())
			return t.policiesOf(kind, Key{targetKind, u.Namespace, name})
		}
	}
	var files []convert.File
	sources := map[string]*unit{}
	for _, o := range t.companions(u) {
		files, sources[o.Key().String()] = append(files, fileOf(o)), t.units[o.Key()]
	}
	result := converter.Objects(files)

	own := u.Key().String()
	for _, p := range result.Problems {
		if text := textsOf(resource.Problems{p})[0]; p.File == own {
			u.warnings = append(u.warnings, text)
		} else if strings.HasPrefix(p.File, "ApisixUpstream/") || closesFrom(converter.Inherited, p) { // which have no status of their own
			u.warnings = append(u.warnings, p.File+": "+text)
		}
	}
	u.events = textsOf(slices.DeleteFunc(result.Warnings, func(p resource.Problem) bool {
		return p.File != own && !strings.HasPrefix(p.File, "ApisixUpstream/")
	}))
	for _, g := range result.Guards {
		if g.File == own {
			t.state(Key{Kind: globalGuards}, &guard{g, u.Key()})
		}
	}
	var ssls []*musterv1.Ssl
	services := map[string]*musterv1.Service{}
	for _, r := range result.Resources { // parents first
		place := result.Places[resource.KeyOf(r)]
		switch route := r.GetRoute(); {
		case route != nil && (place.File == own && route.ServiceId == "" || services[route.ServiceId] != nil):
			source := cmp.Or(sources[place.File], u) // a canary has routes in the service of its main Ingress
			t.ingressRoute(u, source.Key(), source.paths[place.Path], services[route.ServiceId], route, backends)
			continue
		case route != nil || place.File != own:
			continue
		case r.GetSsl() != nil:
			ssls = append(ssls, r.GetSsl())
			continue
		case r.GetService() != nil:
			services[r.GetService().Id] = proto.CloneOf(r.GetService())
			r.GetService().Upstream, r.GetService().Upstreams = nil, nil
		case r.GetStreamRoute() != nil:
			t.streamRule(u, r.GetStreamRoute(), backends)
			continue
		case r.GetPluginConfig() != nil:
			t.state(Key{Kind: pluginConfigs, Name: r.GetPluginConfig().Id}, r.GetPluginConfig())
		case r.GetConsumer() != nil:
			t.contest(u, Key{Kind: consumers, Name: r.GetConsumer().Username}, "the username "+r.GetConsumer().Username)
		}
		t.put(u.Key(), r)
	}
	if !u.canary { // the unverified hosts would be those of its main Ingress
		t.claim(u, ssls, result.Unverified)
	}
	u.items, t.items = t.items, nil // serve adds them to the plan
}

// contest states that an object wants something that only the oldest gets.
func (t *translator) contest(u *unit, about Key, what string) {
	t.state(about, nil)
	u.contested[about] = what
}

// ingressRoute puts a converted route on the listeners http and https, and gives it endpoints. from is
// the path of an Ingress that it is made of, if any.
func (t *translator) ingressRoute(u *unit, owner Key, from path, s *musterv1.Service, r *musterv1.Route, known map[string]backend) {
	r.Id, r.ListenerIds = routeID(u.Object, "path", r.Id), []string{"http", "https"}
	if len(r.Hosts) == 0 {
		r.Hosts = s.GetHosts() // for Closed, which has no service
	}
	if u.sources[r.Id] = from; u.byPath(from) && t.loses(u, from, r) {
		return
	}
	if from != (path{}) || u.Kind != "Ingress" || resource.RoutePriority(r) == defaultBackendPriority {
		match := digest(24, r.Uris, r.Methods, r.RemoteAddrs, r.GetVars().AsSlice(), resource.RoutePriority(r))
		for _, host := range hostsOf(r) {
			name, what := strings.ToLower(host)+" "+match, host+strings.Join(r.Uris[:min(1, len(r.Uris))], "")
			if t.contest(u, Key{matches, u.Namespace, name}, what); u.byPath(from) {
				t.contest(u, Key{Kind: matches, Name: name}, what)
			}
		}
	}
	if u.isNotFound(r) {
		t.state(Key{Kind: notFounds, Name: hostsOf(r)[0]}, nil)
	}
	t.stateURIs(u, from, r)
	t.putIngressListeners()
	r.Upstream = proto.CloneOf(cmp.Or(r.Upstream, s.GetUpstream()))
	if backends := backendsOf(r.Upstream, known); len(backends) > 0 {
		if u.Kind == "Ingress" {
			markStandby(backends)
		}
		r.Upstream.Nodes = nil
		r.UpstreamId, r.Upstream = t.upstream(owner, r.Upstream, backends...), nil
	}
	t.splitUpstreams(owner, s, r, known)
	t.put(owner, routeResource(r))
	t.items[resource.KeyOf(routeResource(r))].rank = rankOf(u.Object, r, len(u.sources))
}

// isNotFound reports whether a route responds with 404 to what no path of its host matches. Each Ingress of the
// host has one, and that of the oldest is served.
func (u *unit) isNotFound(r *musterv1.Route) bool {
	return u.Kind == "Ingress" && u.sources[r.Id] == path{} && resource.RoutePriority(r) == notFoundPriority
}

// backendsOf returns what the nodes of a converted upstream stand for.
func backendsOf(up *musterv1.Upstream, known map[string]backend) (backends []backend) {
	for _, n := range up.GetNodes() {
		b, found := known[n.Host]
		if !found { // of an ApisixUpstream
			b = backend{external: n.Host, port: n.Port}
		}
		b.weight = ptr.Deref(n.Weight, 1)
		backends = append(backends, b)
	}
	return backends
}

// splitUpstreams replaces the service's upstreams in a route's traffic-split by some of the group, with endpoints.
func (t *translator) splitUpstreams(owner Key, s *musterv1.Service, r *musterv1.Route, known map[string]backend) {
	for _, rule := range r.Plugins["traffic-split"].GetFields()["rules"].GetListValue().GetValues() {
		for _, share := range rule.GetStructValue().GetFields()["weighted_upstreams"].GetListValue().GetValues() {
			fields := share.GetStructValue().GetFields()
			at := slices.IndexFunc(s.GetUpstreams(), func(up *musterv1.Upstream) bool { return up.Id == fields["upstream_id"].GetStringValue() })
			if at < 0 {
				continue
			}
			up := proto.CloneOf(s.Upstreams[at])
			backends := backendsOf(up, known)
			up.Id, up.Name, up.Nodes = "", "", nil
			fields["upstream_id"] = structpb.NewStringValue(t.upstream(owner, up, backends...))
		}
	}
}

func (t *translator) putIngressListeners() {
	t.putListener(Key{}, &musterv1.Listener{Id: "http", Port: 9080})
	t.putListener(Key{}, &musterv1.Listener{Id: "https", Port: 9443, Protocol: "https"})
}

// hostsOf returns the hosts of a route, and an empty one if it has none.
func hostsOf(r *musterv1.Route) []string {
	if len(r.Hosts) == 0 {
		return []string{""}
	}
	return r.Hosts
}

// loses reports whether a route is left out in favour of another object. Where an older Ingress has the
// same path, the routes with more conditions, such as a canary's, would win otherwise.
func (t *translator) loses(u *unit, from path, r *musterv1.Route) bool {
	if from != (path{}) {
		var first origin
		users := t.stated(from.topic(pathUsers, ""))
		at := slices.IndexFunc(users, func(f fact) bool { return f.value == from.written || !precedence.ByRegex(r) })
		found := at >= 0
		if found {
			first = users[at].origin
		}
		for _, p := range displaced(from.host, r) {
			if other, taken := t.oldest(p.topic(pathUsers, "")); taken && other.Namespace != u.Namespace && other.compare(first) < 0 {
				first = other
			}
		}
		lost := found && first.compare(t.origin) < 0
		if lost {
			u.warnings = append(u.warnings, lostTo(from.host+from.text, first))
		}
		return lost
	}
	if len(r.Hosts) == 0 {
		return false
	}
	switch owner, named := t.owner(r.Hosts[0]); {
	case !named:
	case resource.RoutePriority(r) == notFoundPriority: // the rest of a host is up to its own namespace
		return owner.Namespace != u.Namespace
	case resource.RoutePriority(r) == defaultBackendPriority && r.Plugins["redirect"].GetFields()["uri"] != nil: // from-to-www-redirect
		u.warnings = append(u.warnings, r.Hosts[0]+" is not redirected: it is a host of "+owner.String())
		return true
	}
	return false
}

// displaced returns the literal paths all of whose subpaths a route takes, as /(.*) takes those of /.
func displaced(host string, r *musterv1.Route) []path {
	switch {
	case precedence.ByRegex(r):
	case slices.Contains(r.Uris, "/*"):
		return []path{{host: host, text: "/", kind: "Prefix"}}
	case len(r.Uris) == 1 && strings.HasSuffix(r.Uris[0], "*"):
		start := strings.TrimSuffix(r.Uris[0], "*")
		paths := []path{{host: host, text: start, kind: "ImplementationSpecific"}}
		if parent, found := strings.CutSuffix(start, "/"); found {
			paths = append(paths, path{host: host, text: parent, kind: "Prefix"})
		}
		return paths
	}
	return nil
}

func lostTo(what string, winner origin) string {
	return what + " is not served: " + winner.String() + " is older and has it too"
}

// serve adds what an object converts to, with the guards that other objects require, and its report.
func (t *translator) serve(u *unit) {
	report := t.report(u.Object)
	if t.isForeignGlobalRule(u) {
		f := faultf("InvalidSpec", "a global rule applies to the requests of all namespaces: put it in the namespace %s", t.options.Service.Namespace)
		report.status.Conditions = []metav1.Condition{condition("Accepted", f)}
		return
	}
	report.warn(u.warnings...)
	report.warn(u.conflicts...)
	items := u.items
	events := slices.Concat(u.events, t.sharedCredentials(u))
	for _, about := range slices.SortedFunc(maps.Keys(u.contested), func(a, b Key) int { return cmp.Compare(a.Name+a.Namespace, b.Name+b.Namespace) }) {
		if first, _ := t.oldest(about); first != t.origin {
			report.warn(lostTo(u.contested[about], first))
			if about.Kind == consumers { // its credentials would be those of the other consumer
				items = nil
			}
		}
	}
	for _, key := range slices.SortedFunc(maps.Keys(items), func(a, b resource.Key) int { return cmp.Compare(a.ID, b.ID) }) {
		switch stream := items[key].Resource.GetStreamRoute(); {
		case key.Kind == musterv1.Kind_KIND_ROUTE:
			t.yield(u, *items[key])
		case stream != nil && t.refusedStream(u, stream) != "":
			report.warn(t.refusedStream(u, stream))
		case stream != nil:
			if exposed, _ := t.streamPort(stream.ServerPort); !exposed {
				events = append(events, fmt.Sprintf("data planes open the port %d, but %s does not lead to it", stream.ServerPort, t.options.Service))
			}
			fallthrough
		default:
			t.add(*items[key])
		}
	}
	t.guardRoutes()
	t.guardHosts(u)
	for _, item := range t.routes() {
		if _, f := t.proxyOf(u.class); f != nil {
			t.close(item, f.message)
		}
	}
	if u.Kind == "Ingress" {
		report.warn(events...)
		report.status.LoadBalancer.Ingress = addressesOf(t.get(t.options.Service))
		return
	}
	var f *fault
	if len(report.Warnings) > 0 {
		f = faultf("InvalidSpec", "%s", strings.Join(report.Warnings, "; "))
	}
	report.Warnings, report.status.Conditions = nil, []metav1.Condition{condition("Accepted", f), condition("Programmed", f)}
	report.warn(events...)
}

// guardHosts closes the routes of an object that would bypass a guard of one of their hosts.
func (t *translator) guardHosts(u *unit) {
	for _, item := range t.routes() {
		r := item.Resource.GetRoute()
		for _, host := range r.Hosts {
			host = strings.ToLower(host)
			owner, named := t.owner(host)
			// A certificate authority's challenge needs none.
			if why := t.unverifiedClients(u, host); why != "" && convert.NeedsClientCertificate(r, host, false) {
				t.close(item, why)
			}
			// Package convert applies the settings of a host to Ingresses only.
			if named && u.Kind != "Ingress" {
				if h := t.imposed(owner, host); h.Closed != "" || h.Passthrough || h.Client.Subject != "" {
					t.close(item, "an Ingress in the namespace "+owner.Namespace+" restricts all of "+host+" with annotations, which apply only to Ingresses")
				}
			}
		}
	}
}

// unverifiedClients returns why a host would admit clients without the certificates that an object's routes need, or "".
func (t *translator) unverifiedClients(u *unit, host string) string {
	owner, _ := t.owner(host)
	s, own, wanted := t.served(host), u.certificates[host], t.demanded(u.Namespace, host)
	if imposed := t.demanded(owner.Namespace, host); !wanted.demands() && imposed.host == host {
		wanted = imposed
	}
	switch {
	case s.rank == unverified:
		return demand{s.Namespace, s.host}.unmet()
	case own.rank == verified && s.demands() && own.client != s.client:
		return "it requires other client certificates for " + host + " than " + s.String()
	case wanted.demands() && (!s.demands() || s.Namespace != wanted.Namespace && s.client != wanted.client):
		return demand{wanted.Namespace, host}.unmet()
	}
	return ""
}
