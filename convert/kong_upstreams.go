package convert

import (
	"cmp"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// readUpstreams finds the upstreams, and the targets that are listed beside them.
func (k *kong) readUpstreams() {
	byName := kongNames[*value]{}
	for _, upstream := range k.all("upstreams") {
		k.upstreams[upstream.get("name").text()] = upstream
		byName.add(upstream, upstream)
	}
	for _, target := range k.all("targets") {
		if upstream := byName.find(target.get("upstream")); upstream != nil {
			k.targets[upstream] = append(k.targets[upstream], target)
		}
	}
}

// upstream reads where a service's requests go.
func (k *kong) upstream(s *kongService) {
	field := func(name string) *value { return k.field(s.value, "service", name) }
	s.upstream = &musterv1.Upstream{}
	scheme, host, port, base := cmp.Or(field("protocol").text(), "http"), field("host").text(), int32(field("port").number(80)), field("path").text()
	if address := s.get("url"); address != nil {
		u, err := url.Parse(address.text())
		if err != nil || u.Host == "" {
			s.refuse(address, "this is not a valid URL")
			return
		}
		if path := s.get("path"); strings.Trim(path.text(), "/") != "" && path.text() != u.EscapedPath() {
			s.refuse(path, "the service also has a url, with another path")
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
	if s.skipped = isKongStream(scheme); s.skipped {
		k.left(s.value, "is skipped: services for TCP, TLS and UDP are not converted", "")
		k.omit(musterv1.Kind_KIND_SERVICE, s.name, s.value)
		return
	}
	scheme = map[string]string{"ws": "http", "wss": "https"}[scheme] + map[string]string{"http": "http", "https": "https", "grpc": "grpc", "grpcs": "grpcs"}[scheme]
	if scheme == "" {
		s.refuse(s.value, "its protocol is unknown")
		return
	}
	up := &musterv1.Upstream{PassHost: "node", Nodes: []*musterv1.Node{{Host: host, Port: port}}}
	if scheme != "http" {
		up.Scheme = scheme
	}
	if shared := k.upstreams[host]; shared != nil {
		k.uses(s.value, shared)
		k.balancer(up, shared)
	}
	for _, n := range up.GetNodes() {
		if strings.HasPrefix(n.GetHost(), "_") || strings.HasSuffix(strings.TrimSuffix(n.GetHost(), "."), ".consul") {
			k.left(s.value, "uses only the addresses of "+n.GetHost()+", while Kong also takes ports and weights from its SRV records",
				"replace the nodes with `discovery_type: dns` and `service_name: "+n.GetHost()+"`")
		}
	}
	if retries := field("retries"); retries != nil {
		up.Retries = proto.Int32(int32(retries.number(5)))
	}
	seconds := func(name string) float64 { return field(name).number(60000) / 1000 }
	if t := (&musterv1.Timeout{Connect: seconds("connect_timeout"), Send: seconds("write_timeout"), Read: seconds("read_timeout")}); t.Connect != 60 || t.Send != 60 || t.Read != 60 {
		up.Timeout = t
	}
	if verify := k.safeguard(field("tls_verify")); isTLS(scheme) {
		up.Tls = &musterv1.UpstreamTls{Verify: &verify}
	}
	if reference := s.get("client_certificate"); reference != nil {
		if up.Tls == nil {
			up.Tls = &musterv1.UpstreamTls{}
		}
		up.Tls.ClientCertId = k.clientCertificate(reference)
		k.clientCertificates[up.GetTls().GetClientCertId()] = true
	}
	s.upstream, s.base = up, base
}

// balancer gives an upstream the targets and the rules of one of Kong's.
func (k *kong) balancer(up *musterv1.Upstream, u *value) {
	field := func(name string) *value { return k.field(u, "upstream", name) }
	u.ignore("id", "created_at", "updated_at", "slots", "tags", "use_srv_name", "hash_on_cookie_path", "sticky_sessions_cookie_path")
	up.Nodes = nil
	for _, target := range slices.Concat(u.get("targets").items(), k.targets[u]) {
		target.ignore("id", "created_at", "updated_at", "tags", "upstream")
		if failover := target.get("failover"); failover.is(false) {
			k.left(failover, "is skipped: the target gets requests like the others", "give its node a lower priority")
		}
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
	if len(up.GetNodes()) == 0 {
		k.left(u, "has no targets in the files: requests get 503", "add the nodes to the service's `upstream`")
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
	if fallback := field("hash_fallback"); up.GetType() == "chash" && cmp.Or(fallback.text(), "none") != "none" {
		k.left(fallback, "is skipped: an upstream has one hash key", "")
	}
	k.checks(up, cmp.Or(u.get("healthchecks"), k.files[u.file].defaults.get("upstream").peek("healthchecks")))
}

// checks carries health checks over. Kong's do nothing until an interval, or for passive
// ones a number of failures, is set.
func (k *kong) checks(up *musterv1.Upstream, checks *value) {
	if checks == nil {
		return
	}
	if threshold := checks.get("threshold"); threshold.number(0) > 0 {
		k.left(threshold, "is skipped: the upstream serves with any share of healthy nodes", "")
	}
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
		if tcp {
			threshold = &musterv1.UnhealthyThreshold{TcpFailures: count(v.get("tcp_failures"))}
		}
		return threshold
	}
	kind := active.get("type").text()
	// Dumps have all fields, also of checks that are off.
	active.ignore("concurrency", "https_verify_certificate", "https_sni", "http_path", "timeout")
	passive.ignore("type")
	for _, thresholds := range []*value{healthy, unhealthy, passive.get("healthy"), passive.get("unhealthy")} {
		thresholds.ignore("http_statuses", "successes", "http_failures", "tcp_failures", "timeouts")
	}
	ejects := func(v *value) bool {
		return cmp.Or(count(v.get("http_failures")), count(v.get("tcp_failures")), count(v.get("timeouts"))) != nil
	}
	if interval(healthy) == nil && interval(unhealthy) == nil {
		if ejects(passive.get("unhealthy")) {
			k.left(passive, "is skipped: only active checks can mark an ejected node healthy again", "add `checks.active` to the upstream, then `passive`")
		}
		return
	}
	if !ejects(unhealthy) && !ejects(passive.get("unhealthy")) { // Kong probes, but takes no node out
		return
	}
	one := "http_failures"
	if kind == "tcp" {
		one = "tcp_failures"
	}
	if n := unhealthy.get(one).number(0); n == 0 || slices.ContainsFunc([]string{"tcp_failures", "timeouts"}, func(other string) bool {
		return count(unhealthy.get(other)) != nil && unhealthy.get(other).number(0) != n
	}) {
		k.left(active, "counts all kinds of failed probes together, up to "+one+" or its default", "")
	}
	if tls := up.GetScheme() == "https" || up.GetScheme() == "grpcs"; kind != "tcp" && tls != (kind == "https" || kind == "grpcs") {
		k.left(cmp.Or(active.get("type"), active), "probes use TLS if the service does, whatever their type", "")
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
	if t := passive.get("unhealthy"); ejects(t) {
		up.Checks.Passive = &musterv1.PassiveCheck{Unhealthy: failures(t, false)}
		up.Checks.Passive.Unhealthy.TcpFailures = cmp.Or(count(t.get("tcp_failures")), count(t.get("timeouts")))
		if count(t.get("http_failures")) == nil {
			up.Checks.Passive.Type, up.Checks.Passive.Unhealthy.HttpStatuses = "tcp", nil
		}
	}
}
