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
	if verify := k.safeguard(field("tls_verify")); isTLS(scheme) {
		up.Tls = &musterv1.UpstreamTls{Verify: &verify}
	}
	if shared := k.upstreams[host]; shared != nil {
		k.uses(s.value, shared)
		k.balancer(up, shared)
		s.cookie = k.algorithm(up, shared)
		k.checks(up, cmp.Or(shared.get("healthchecks"), k.files[shared.file].defaults.get("upstream").peek("healthchecks")))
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
	if reference := s.get("client_certificate"); reference != nil {
		if up.Tls == nil {
			up.Tls = &musterv1.UpstreamTls{}
		}
		up.Tls.ClientCertId = k.clientCertificate(reference)
		k.clientCertificates[up.GetTls().GetClientCertId()] = true
	}
	s.upstream, s.base = up, base
}

// balancer gives an upstream the targets and the Host of one of Kong's.
func (k *kong) balancer(up *musterv1.Upstream, u *value) {
	field := func(name string) *value { return k.field(u, "upstream", name) }
	u.ignore("id", "created_at", "updated_at", "slots", "tags")
	if srv := field("use_srv_name"); srv.is(false) {
		k.left(srv, "is skipped: the SRV records of targets are not looked up", "replace the nodes with `discovery_type: dns`")
	}
	up.Nodes = nil
	for _, target := range slices.Concat(u.get("targets").items(), k.targets[u]) {
		target.ignore("id", "created_at", "updated_at", "tags", "upstream")
		if failover := target.get("failover"); failover.is(false) {
			k.left(failover, "is skipped: the target gets requests like the others", "give its node a lower priority")
		}
		address := cmp.Or(target.get("target").text(), target.text())
		host, port := hostWithoutPort(address), int32(8000)
		if host != address {
			n, _ := strconv.ParseInt(address[len(host)+1:], 10, 32)
			port = int32(n)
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
}

// kongCookie is the cookie that Kong sets for an upstream if a request lacks it.
type kongCookie struct {
	// from is the field that turns it on, and nil without a cookie.
	from *value
	path string
}

// algorithm gives an upstream the way in which one of Kong's chooses a target.
func (k *kong) algorithm(up *musterv1.Upstream, u *value) (cookie kongCookie) {
	field := func(name string) *value { return k.field(u, "upstream", name) }
	// Dumps have both paths, whatever the algorithm.
	hashPath, stickyPath := field("hash_on_cookie_path").text(), field("sticky_sessions_cookie_path").text()
	algorithm, on := field("algorithm"), field("hash_on")
	hashes := cmp.Or(on.text(), "none") != "none"
	switch algorithm.text() {
	case "", "round-robin", "consistent-hashing": // Kong hashes whenever hash_on is set
		if !k.hashKey(up, u) && (hashes || algorithm.text() == "consistent-hashing") {
			k.left(cmp.Or(on, algorithm), "cannot be converted: round robin is used instead", "")
		}
		if up.GetHashOn() == "cookie" {
			cookie = kongCookie{on, hashPath}
		}
		return cookie
	case "sticky-sessions":
		up.Type, up.HashOn, up.Key = "chash", "cookie", field("sticky_sessions_cookie").text()
		cookie = kongCookie{algorithm, stickyPath}
		k.left(algorithm, "becomes a hash of the cookie: some sessions move when a node is added, or gets another weight", "")
	case "least-connections":
		up.Type = "least_conn"
	default:
		up.Type = "least_conn"
		k.left(algorithm, "becomes least_conn", "")
	}
	u.ignore("hash_fallback") // it has no meaning without hash_on
	if hashes {
		k.left(on, "is skipped: the algorithm is "+algorithm.text(), "")
	}
	return cookie
}

// hashKey makes an upstream hash what Kong's hashes, and reports whether there is such a key.
func (k *kong) hashKey(up *musterv1.Upstream, u *value) bool {
	field := func(name string) *value { return k.field(u, "upstream", name) }
	header, cookie, fallback := field("hash_on_header").text(), field("hash_on_cookie").text(), field("hash_fallback")
	switch field("hash_on").text() {
	case "consumer":
		up.HashOn = "consumer"
	case "ip":
		up.Key = "remote_addr"
	case "header":
		up.HashOn, up.Key = "header", header
	case "cookie":
		up.HashOn, up.Key = "cookie", cookie
	case "path":
		up.Key = "uri"
	case "query_arg":
		up.Key = "arg_" + field("hash_on_query_arg").text()
	default:
		return false
	}
	up.Type = "chash"
	const skipped = "is skipped: a request without the key is hashed by its address"
	switch fallback.text() {
	case "", "none", "ip":
	case "cookie":
		k.left(fallback, skipped+", and gets no cookie", "to hash all requests by the cookie, set `hash_on: cookie` and convert again")
	default:
		k.left(fallback, skipped, "")
	}
	return true
}

// passClientHost makes an upstream send the Host of requests. Its probes keep theirs, as in Kong.
func passClientHost(up *musterv1.Upstream) {
	if active := up.GetChecks().GetActive(); active != nil && active.GetType() != "tcp" {
		active.Host = cmp.Or(active.GetHost(), hostWithoutPort(up.GetUpstreamHost()))
	}
	up.PassHost, up.UpstreamHost = "", ""
}

func hostWithoutPort(address string) string {
	if at := strings.LastIndexByte(address, ':'); at > strings.LastIndexByte(address, ']') {
		return address[:at]
	}
	return address
}
