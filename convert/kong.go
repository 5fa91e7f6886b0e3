package convert

import (
	"cmp"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// isKong recognises the declarative files of Kong and decK.
func isKong(d *value) bool { return d.has("_format_version") || d.has("_workspace") || d.has("_info") }

// kong is a configuration of Kong: what its files hold together.
type kong struct {
	*converter
	documents []*value
	// regexes says that `~` begins a regular expression, as since format 3.0.
	regexes   bool
	upstreams map[string]*value
	consumers []*kongConsumer
	// groups are those of consumers that have plugins.
	groups []*kongConsumer
	// global are the plugins of all requests.
	global   kongPlugins
	services []*kongService
}

type kongService struct {
	*value
	name    string
	plugins kongPlugins
	routes  []*kongRoute
}

func readKong(c *converter, documents []*value) {
	k := &kong{converter: c, documents: documents, regexes: true, upstreams: map[string]*value{}, global: kongPlugins{}}
	for _, d := range documents {
		if version := d.get("_format_version").text(); version != "" && version[0] < '3' {
			k.regexes = false
		}
		d.ignore("_workspace", "_transform", "_comment", "_konnect", "_ignore", "vaults", "licenses", "rbac_roles", "rbac_role_endpoints")
		d.get("_info").ignore("select_tags")
	}
	for _, upstream := range k.all("upstreams") {
		k.upstreams[upstream.get("name").text()] = upstream
	}
	for _, s := range k.all("services") {
		service := &kongService{value: s, plugins: kongPlugins{}}
		service.name = cmp.Or(s.get("name").text(), s.get("id").text(), s.get("host").text(), s.get("url").text())
		k.services = append(k.services, service)
		for _, r := range s.get("routes").items() {
			service.routes = append(service.routes, newKongRoute(r))
		}
	}
	k.freeRoutes()
	k.readConsumers()
	k.placePlugins()
	k.certificates()
	k.writeGlobal()
	for _, service := range k.services {
		k.writeService(service)
	}
	k.writeConsumers()
}

// all returns the objects of a section in all files.
func (k *kong) all(section string) []*value {
	var all []*value
	for _, d := range k.documents {
		all = append(all, d.get(section).items()...)
	}
	return all
}

// field returns an object's field, else the default that its file has for it.
func (k *kong) field(v *value, kind, name string) *value {
	if v.has(name) {
		return v.get(name)
	}
	for _, d := range k.documents {
		if d.file == v.file {
			if fallback := d.get("_info", "defaults", kind, name); fallback != nil {
				return fallback
			}
		}
	}
	return nil
}

// names says whether a reference, an id or a name by itself or in an object, means v.
func (v *value) names(reference *value) bool {
	for _, wanted := range []string{reference.text(), reference.get("id").text(), reference.get("name").text(), reference.get("username").text()} {
		if wanted == "" {
			continue
		}
		for _, field := range []string{"id", "name", "username", "custom_id"} {
			if v.get(field).text() == wanted {
				return true
			}
		}
	}
	return false
}

// freeRoutes adds the routes that stand beside the services.
func (k *kong) freeRoutes() {
	for _, r := range k.all("routes") {
		route := newKongRoute(r)
		reference := r.get("service")
		if reference == nil {
			k.services = append(k.services, &kongService{value: r, name: route.name, plugins: kongPlugins{}, routes: []*kongRoute{route}})
			continue
		}
		i := slices.IndexFunc(k.services, func(s *kongService) bool { return s.names(reference) })
		if i < 0 {
			k.left(r, "is skipped: its service is not in the files", "pass all files to muster convert at once")
			continue
		}
		k.services[i].routes = append(k.services[i].routes, route)
	}
}

// labels makes labels of Kong's tags: `team:a` and `team=a` have a name and a value.
func labels(tags *value) map[string]string {
	out := map[string]string{}
	for _, tag := range tags.texts() {
		name, text := tag, "true"
		if at := strings.IndexAny(tag, ":="); at > 0 {
			name, text = tag[:at], tag[at+1:]
		}
		out[name] = text
	}
	if len(out) == 0 {
		return nil
	}
	return out
}

func (k *kong) writeService(s *kongService) {
	if !s.get("enabled").is(true) {
		k.left(s.value, "is skipped: it is not enabled", "")
		s.plain()
		return
	}
	s.ignore("id", "created_at", "updated_at", "ws_id")
	keeping := 0
	for _, r := range s.routes {
		r.keepsHost = k.field(r.value, "route", "preserve_host").is(false)
		if r.keepsHost {
			keeping++
		}
	}
	service := &musterv1.Service{Name: s.name, Labels: labels(s.get("tags")), Plugins: plugins{}, EnableWebsocket: proto.Bool(true)}
	base := ""
	if len(s.routes) == 0 || s.value != s.routes[0].value {
		service.Upstream, base = k.upstream(s.value)
		if service.GetUpstream() == nil {
			s.plain()
			return
		}
		if keeping > len(s.routes)/2 {
			service.Upstream.PassHost, service.Upstream.UpstreamHost = "", ""
		}
	}
	k.service(service, s.value)
	for _, p := range s.plugins.sorted() {
		if p.name != requestTransformer {
			k.place(service.GetPlugins(), resource.WhereService, p, s.auth(nil, k.global))
		}
	}
	for _, r := range s.routes {
		k.writeRoute(service, s, r, base, keeping > len(s.routes)/2)
	}
	if len(service.GetPlugins()) == 0 {
		service.Plugins = nil
	}
}

// upstream returns where a service's requests go, and the path that stands before theirs.
func (k *kong) upstream(s *value) (*musterv1.Upstream, string) {
	field := func(name string) *value { return k.field(s, "service", name) }
	scheme, host, port, base := cmp.Or(field("protocol").text(), "http"), field("host").text(), int32(field("port").number(80)), field("path").text()
	if address := s.get("url"); address != nil {
		u, err := url.Parse(address.text())
		if err != nil || u.Host == "" {
			k.left(address, "is not a valid address; its service is skipped", "")
			return nil, ""
		}
		scheme, host, base = u.Scheme, u.Hostname(), u.EscapedPath()
		port = map[string]int32{"https": 443, "grpcs": 443, "wss": 443}[scheme]
		if n, err := strconv.ParseInt(u.Port(), 10, 32); err == nil {
			port = int32(n)
		}
		if port == 0 {
			port = 80
		}
	}
	scheme = map[string]string{"ws": "http", "wss": "https"}[scheme] + map[string]string{"http": "http", "https": "https", "grpc": "grpc", "grpcs": "grpcs"}[scheme]
	if scheme == "" {
		k.left(s, "is skipped: services for TCP, TLS and UDP are not converted", "")
		return nil, ""
	}
	up := &musterv1.Upstream{PassHost: "node", Nodes: []*musterv1.Node{{Host: host, Port: port}}}
	if scheme != "http" {
		up.Scheme = scheme
	}
	if shared := k.upstreams[host]; shared != nil {
		k.balancer(up, shared)
	}
	if retries := field("retries"); retries != nil {
		up.Retries = proto.Int32(int32(retries.number(5)))
	}
	seconds := func(name string) float64 { return field(name).number(60000) / 1000 }
	if t := (&musterv1.Timeout{Connect: seconds("connect_timeout"), Send: seconds("write_timeout"), Read: seconds("read_timeout")}); t.Connect != 60 || t.Send != 60 || t.Read != 60 {
		up.Timeout = t
	}
	if field("tls_verify").is(false) {
		up.Tls = &musterv1.UpstreamTls{Verify: proto.Bool(true)}
	}
	if reference := s.get("client_certificate"); reference != nil {
		if up.Tls == nil {
			up.Tls = &musterv1.UpstreamTls{}
		}
		up.Tls.ClientCertId = k.clientCertificate(reference)
	}
	return up, base
}

// balancer gives an upstream the targets and the rules of one of Kong's.
func (k *kong) balancer(up *musterv1.Upstream, u *value) {
	field := func(name string) *value { return k.field(u, "upstream", name) }
	u.ignore("id", "created_at", "updated_at", "slots", "tags", "use_srv_name", "hash_on_cookie_path")
	up.Nodes = nil
	for _, target := range u.get("targets").items() {
		target.ignore("id", "created_at", "updated_at", "tags", "upstream")
		address := cmp.Or(target.get("target").text(), target.text())
		host, port := address, int32(8000)
		if at := strings.LastIndexByte(address, ':'); at > strings.LastIndexByte(address, ']') {
			n, _ := strconv.ParseInt(address[at+1:], 10, 32)
			host, port = address[:at], int32(n)
		}
		node := &musterv1.Node{Host: strings.Trim(host, "[]"), Port: port}
		if weight := k.field(target, "target", "weight"); weight != nil && weight.number(100) != 100 {
			node.Weight = proto.Int32(int32(weight.number(100)))
		}
		up.Nodes = append(up.Nodes, node)
	}
	// Weights are relative to each other; without one it is 100 in Kong and 1 here.
	if slices.ContainsFunc(up.GetNodes(), func(n *musterv1.Node) bool { return n.Weight != nil }) {
		for _, n := range up.GetNodes() {
			if n.Weight == nil {
				n.Weight = proto.Int32(100)
			}
		}
	}
	if header := field("host_header"); header != nil {
		up.PassHost, up.UpstreamHost = "rewrite", header.text()
	}
	hashed := func(on, header, cookie *value) bool {
		up.Type = "chash"
		switch on.text() {
		case "consumer":
			up.HashOn = "consumer"
		case "ip":
			up.Key = "remote_addr"
		case "header":
			up.HashOn, up.Key = "header", header.text()
		case "cookie":
			up.HashOn, up.Key = "cookie", cookie.text()
		case "path":
			up.Key = "uri"
		case "query_arg":
			up.Key = "arg_" + field("hash_on_query_arg").text()
		default:
			up.Type = ""
			return false
		}
		return true
	}
	on := field("hash_on")
	switch algorithm := field("algorithm"); algorithm.text() {
	case "", "round-robin":
		if !hashed(on, field("hash_on_header"), field("hash_on_cookie")) && on != nil && on.text() != "none" {
			k.left(on, "cannot be converted: round robin is used instead", "")
		}
	case "consistent-hashing":
		if !hashed(on, field("hash_on_header"), field("hash_on_cookie")) {
			k.left(u, "cannot be converted: round robin is used instead", "")
		}
	case "least-connections":
		up.Type = "least_conn"
	default:
		up.Type = "least_conn"
		k.left(algorithm, "becomes least_conn", "")
	}
	field("hash_fallback").text()
	k.checks(up, u.get("healthchecks"))
}

// checks carries health checks over. Kong's do nothing until an interval, or for passive
// ones a number of failures, is set.
func (k *kong) checks(up *musterv1.Upstream, checks *value) {
	if checks == nil {
		return
	}
	checks.ignore("threshold")
	active, passive := checks.get("active"), checks.get("passive")
	healthy, unhealthy := active.get("healthy"), active.get("unhealthy")
	count := func(v *value) *int32 {
		if n := int32(v.number(0)); n > 0 {
			return &n
		}
		return nil
	}
	interval := func(v *value) *float64 {
		if n := v.get("interval").number(0); n > 0 {
			return &n
		}
		return nil
	}
	statuses := func(v *value) []int32 {
		var out []int32
		for _, status := range v.get("http_statuses").items() {
			out = append(out, int32(status.number(0)))
		}
		return out
	}
	failures := func(v *value, tcp bool) *musterv1.UnhealthyThreshold {
		threshold := &musterv1.UnhealthyThreshold{HttpStatuses: statuses(v), HttpFailures: count(v.get("http_failures"))}
		if v.ignore("tcp_failures", "timeouts"); tcp {
			threshold = &musterv1.UnhealthyThreshold{TcpFailures: count(v.get("tcp_failures"))}
		}
		return threshold
	}
	kind := active.get("type").text()
	active.ignore("concurrency", "https_verify_certificate", "https_sni")
	if interval(healthy) == nil && interval(unhealthy) == nil {
		if count(passive.get("unhealthy", "http_failures")) != nil || count(passive.get("unhealthy", "tcp_failures")) != nil {
			k.left(passive, "is skipped: only active checks can mark an ejected node healthy again", "add `checks.active` to the upstream, then `passive`")
		}
		checks.plain()
		return
	}
	up.Checks = &musterv1.Checks{Active: &musterv1.ActiveCheck{
		HttpPath:  active.get("http_path").text(),
		Healthy:   &musterv1.HealthyThreshold{Interval: interval(healthy), HttpStatuses: statuses(healthy), Successes: count(healthy.get("successes"))},
		Unhealthy: failures(unhealthy, kind == "tcp"),
	}}
	up.Checks.Active.Unhealthy.Interval = interval(unhealthy)
	if kind == "tcp" {
		up.Checks.Active.Type, up.Checks.Active.HttpPath, up.Checks.Active.Healthy.HttpStatuses = "tcp", "", nil
	}
	if timeout := active.get("timeout").number(1); timeout != 1 {
		up.Checks.Active.Timeout = &timeout
	}
	if count(passive.get("unhealthy", "http_failures")) != nil {
		up.Checks.Passive = &musterv1.PassiveCheck{Unhealthy: failures(passive.get("unhealthy"), false)}
	}
	passive.plain()
}
