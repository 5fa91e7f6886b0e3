package resource

import (
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// maxSeconds bounds timeouts and intervals: a year, beyond which a number is a mistake.
const maxSeconds = 365 * 24 * 3600

// hashVars are the variables of API7 that chash hashes with hash_on `vars`.
var hashVars = regexp.MustCompile(`^((uri|server_name|server_addr|request_uri|remote_port|remote_addr|query_string|host|hostname|mqtt_client_id)|(arg|http|cookie)_[0-9a-zA-Z_-]+)$`)

// upstream checks an upstream; stream says that it serves connections, not requests.
func (c *checker) upstream(path string, u *musterv1.Upstream, stream bool) {
	at := func(name string) string { return joinPath(path, name) }
	c.name(at("name"), u.GetName())
	c.text(at("desc"), u.GetDesc())
	if u.GetType() == "ewma" {
		c.add(at("type"), CodeUnsupported, "ewma is not supported: data planes do not measure latencies that way", "use least_conn")
	} else {
		c.oneOf(at("type"), u.GetType(), "roundrobin", "least_conn", "chash")
	}
	c.scheme(at("scheme"), u.GetScheme(), stream)
	c.nodes(at("nodes"), u.GetNodes())
	c.hashing(path, u)
	if stream {
		c.streamRetries(path, u)
	}

	c.oneOf(at("pass_host"), u.GetPassHost(), "pass", "node", "rewrite")
	if u.GetPassHost() == "rewrite" && u.GetUpstreamHost() == "" {
		c.add(at("upstream_host"), CodeRequired, "pass_host rewrite needs the host to send", "set upstream_host, or use pass_host node")
	}
	if host := u.GetUpstreamHost(); host != "" {
		name := host
		if h, port, err := net.SplitHostPort(host); err == nil {
			name = h
			if number, err := strconv.ParseUint(port, 10, 16); err != nil || number == 0 {
				c.add(at("upstream_host"), CodeInvalid, fmt.Sprintf("%s has a port that is not 1 to 65535", quote(host)), "")
			}
		}
		c.host(at("upstream_host"), name, false)
	}
	if u.Retries != nil {
		c.within(at("retries"), float64(u.GetRetries()), 0, 65535)
	}
	c.statuses(at("retry_statuses"), u.GetRetryStatuses())
	if u.RetryTimeout != nil {
		c.within(at("retry_timeout"), u.GetRetryTimeout(), 0, maxSeconds)
		if u.GetRetryTimeout() > 0 {
			c.warn(at("retry_timeout"), "has no effect: data planes have no time limit for retries", "limit retries or the timeouts")
		}
	}
	c.timeout(at("timeout"), u.GetTimeout())
	c.keepalive(at("keepalive_pool"), u.GetKeepalivePool())
	if u.GetTls() != nil {
		c.upstreamTLS(at("tls"), u.GetTls())
	}
	if !c.validator.Stored {
		c.verification(path, u)
	}
	if u.GetChecks() != nil {
		c.checks(at("checks"), u.GetChecks())
	}
	c.discovery(path, u)
}

func (c *checker) scheme(path, scheme string, stream bool) {
	switch {
	case scheme == "kafka":
		c.add(path, CodeUnsupported, "kafka upstreams are not supported", "use scheme tcp in a stream service")
	case stream && scheme == "":
		c.add(path, CodeRequired, "an upstream of a stream service needs a scheme", "one of tcp, tls, udp")
	case stream:
		c.oneOf(path, scheme, "tcp", "tls", "udp")
	case isStreamScheme(scheme):
		c.add(path, CodeConflict, fmt.Sprintf("scheme %s is for services of type stream", scheme), "set the service's type to stream, or use http, https, grpc or grpcs")
	default:
		c.oneOf(path, scheme, "http", "https", "grpc", "grpcs")
	}
}

// streamRetries warns of nodes that Envoy's retries of a connection may miss.
func (c *checker) streamRetries(path string, u *musterv1.Upstream) {
	nodes := u.GetNodes()
	uneven := slices.ContainsFunc(nodes, func(n *musterv1.Node) bool {
		return n.GetPriority() != nodes[0].GetPriority() || max(n.GetWeight(), 1) != max(nodes[0].GetWeight(), 1)
	})
	if uneven && u.GetChecks() == nil {
		c.warn(joinPath(path, "nodes"), "Envoy retries a failed connection by weight and priority, so it may choose the same node again and never chooses a backup",
			"add checks.active, which takes failed nodes out")
	}
}

// maxPriorities is how many priorities of nodes Envoy takes.
const maxPriorities = 128

func (c *checker) nodes(path string, nodes []*musterv1.Node) {
	type address struct {
		host string
		port int32
	}
	seen := make(map[address]int, len(nodes))
	priorities := map[int32]bool{}
	for i, node := range nodes {
		at := joinPath(path, indexSegment(i))
		host := node.GetHost()
		switch {
		case host == "":
			c.add(at+".host", CodeRequired, "the node has no host", "an IP address or a DNS name")
		case net.ParseIP(host) != nil:
		default:
			c.host(at+".host", host, false)
		}
		if node.GetPort() != 0 {
			c.within(at+".port", float64(node.GetPort()), 1, 65535)
		}
		if node.Weight != nil {
			c.within(at+".weight", float64(node.GetWeight()), 0, 1000000)
		}
		priorities[node.GetPriority()] = true
		key := address{strings.ToLower(strings.Trim(host, "[]")), node.GetPort()}
		if first, taken := seen[key]; taken {
			c.add(at, CodeDuplicate, fmt.Sprintf("the node is already in the list, at %s", indexSegment(first)), "remove one, and add their weights")
			continue
		}
		seen[key] = i
	}
	if len(priorities) > maxPriorities {
		c.add(path, CodeUnsupported, fmt.Sprintf("the nodes have %d priorities; data planes accept at most %d", len(priorities), maxPriorities), "use fewer distinct priorities")
	}
}

// hashing checks what chash hashes. With other types the fields are tolerated:
// API7's tools send hash_on always.
func (c *checker) hashing(path string, u *musterv1.Upstream) {
	c.oneOf(joinPath(path, "hash_on"), u.GetHashOn(), "vars", "header", "cookie", "consumer", "vars_combinations")
	if u.GetType() != "chash" {
		return
	}
	at, key := joinPath(path, "key"), u.GetKey()
	switch on := u.GetHashOn(); {
	case on == "consumer":
	case key == "":
		c.add(at, CodeRequired, "chash needs a key", "what to hash, for example remote_addr, or the header's name with hash_on header")
	case on == "" || on == "vars":
		if !hashVars.MatchString(key) {
			c.add(at, CodeInvalid, fmt.Sprintf("%s is not a variable that can be hashed", quote(key)), "for example remote_addr, uri, query_string, host, arg_NAME, http_NAME, cookie_NAME")
		}
	case on == "vars_combinations":
		if !strings.Contains(key, "$") {
			c.add(at, CodeInvalid, fmt.Sprintf("%s contains no variable", quote(key)), "for example $remote_addr$uri")
		}
	case on == "header" || on == "cookie":
		if !tokenPattern.MatchString(key) {
			c.add(at, CodeInvalid, fmt.Sprintf("%s is not the name of a %s", quote(key), on), "")
		}
	}
}

func (c *checker) timeout(path string, t *musterv1.Timeout) {
	if t == nil {
		return
	}
	c.within(joinPath(path, "connect"), t.GetConnect(), 0, maxSeconds)
	c.within(joinPath(path, "send"), t.GetSend(), 0, maxSeconds)
	c.within(joinPath(path, "read"), t.GetRead(), 0, maxSeconds)
	c.within(joinPath(path, "total"), t.GetTotal(), 0, maxSeconds)
}

// defaultPool is API7's size of a pool of idle connections, defaultConcurrency the number of its
// probes at a time.
const (
	defaultPool        = 320
	defaultConcurrency = 10
)

func (c *checker) keepalive(path string, pool *musterv1.KeepalivePool) {
	if pool == nil {
		return
	}
	if pool.Size != nil {
		c.within(joinPath(path, "size"), float64(pool.GetSize()), 1, 1<<31-1)
		if pool.GetSize() > 0 && pool.GetSize() != defaultPool {
			c.warn(joinPath(path, "size"), "has no effect: data planes do not limit the number of idle connections", "idle_timeout and requests are supported")
		}
	}
	if pool.IdleTimeout != nil {
		c.within(joinPath(path, "idle_timeout"), pool.GetIdleTimeout(), 0, maxSeconds)
	}
	if pool.Requests != nil {
		c.within(joinPath(path, "requests"), float64(pool.GetRequests()), 1, 1<<31-1)
	}
}

func (c *checker) upstreamTLS(path string, tls *musterv1.UpstreamTls) {
	at := func(name string) string { return joinPath(path, name) }
	if tls.GetSni() != "" {
		c.host(at("sni"), tls.GetSni(), false)
	}
	c.authorities(at("ca"), tls.GetCa())
	for i, name := range tls.GetSubjectAltNames() {
		if !strings.Contains(name, ":") {
			c.host(joinPath(at("subject_alt_names"), indexSegment(i)), name, true)
		}
	}
	if !Verifies(tls) && (tls.GetCa() != "" || len(tls.GetSubjectAltNames()) > 0) {
		c.add(at("verify"), CodeConflict, "ca and subject_alt_names have no effect with verify: false", "remove it")
	}
	if id := tls.GetClientCertId(); id != "" {
		c.id(at("client_cert_id"), id)
		if tls.GetClientCert() != "" || tls.GetClientKey() != "" {
			c.add(at("client_cert_id"), CodeConflict, "client_cert_id cannot be combined with client_cert and client_key", "keep either the id or the pair")
		}
		return
	}
	if tls.GetClientCert() != "" || tls.GetClientKey() != "" {
		c.pair(at("client_cert"), tls.GetClientCert(), at("client_key"), tls.GetClientKey())
	}
}

// checks checks the health checks.
func (c *checker) checks(path string, checks *musterv1.Checks) {
	active, passive := checks.GetActive(), checks.GetPassive()
	if passive != nil && active == nil {
		c.add(joinPath(path, "passive"), CodeRequired, "passive checks need active checks, which mark a node healthy again", "add checks.active")
	}
	if active != nil {
		c.activeCheck(joinPath(path, "active"), active)
	}
	if passive != nil {
		at := joinPath(path, "passive")
		c.oneOf(joinPath(at, "type"), passive.GetType(), "http", "https", "tcp")
		c.healthy(joinPath(at, "healthy"), passive.GetHealthy(), 0, true)
		c.unhealthy(joinPath(at, "unhealthy"), passive.GetUnhealthy(), 0, true)
		t := passive.GetUnhealthy()
		c.otherCounts(joinPath(at, "unhealthy"), "tcp_failures", t.GetTcpFailures(), otherCount{"timeouts", t.GetTimeouts(), 7})
	}
}

func (c *checker) activeCheck(path string, active *musterv1.ActiveCheck) {
	at := func(name string) string { return joinPath(path, name) }
	c.oneOf(at("type"), active.GetType(), "http", "https", "tcp")
	if active.Timeout != nil {
		c.seconds(at("timeout"), active.GetTimeout())
	}
	if active.Concurrency != nil {
		c.within(at("concurrency"), float64(active.GetConcurrency()), 1, 1<<31-1)
		if active.GetConcurrency() > 0 && active.GetConcurrency() != defaultConcurrency {
			c.warn(at("concurrency"), "has no effect: data planes probe each node on its own schedule", "")
		}
	}
	if active.GetHost() != "" {
		c.host(at("host"), active.GetHost(), false)
	}
	if active.GetPort() != 0 {
		c.within(at("port"), float64(active.GetPort()), 1, 65535)
	}
	if probe := active.GetHttpPath(); probe != "" && !strings.HasPrefix(probe, "/") {
		c.add(at("http_path"), CodeInvalid, fmt.Sprintf("%s does not begin with /", quote(probe)), "")
	} else if strings.ContainsFunc(probe, isBlankOrControl) {
		c.add(at("http_path"), CodeInvalid, "the path contains a space, a line break or another control character", "write a space as %20")
	}
	for i, header := range active.GetReqHeaders() {
		// A header may hold a token: the message must not repeat it.
		path := joinPath(at("req_headers"), indexSegment(i))
		name, value, found := strings.Cut(header, ":")
		name = strings.TrimSpace(name)
		switch fault := HeaderFault(strings.ReplaceAll(strings.TrimSpace(value), "%", "%%")); {
		case !found || !tokenPattern.MatchString(name):
			c.add(path, CodeInvalid, "this is not a valid header", "write `Name: value`")
		case strings.EqualFold(name, "host"):
			c.add(path, CodeUnsupported, "the Host header cannot be set among a check's headers", "set it in the check's `host`")
		case fault != "":
			c.add(path, CodeInvalid, "the header's value "+fault, "")
		}
	}
	c.healthy(at("healthy"), active.GetHealthy(), 1, false)
	c.unhealthy(at("unhealthy"), active.GetUnhealthy(), 1, false)
	if t := active.GetUnhealthy(); active.GetType() == "tcp" {
		c.otherCounts(at("unhealthy"), "tcp_failures", t.GetTcpFailures(), otherCount{"timeouts", t.GetTimeouts(), 3})
	} else {
		c.otherCounts(at("unhealthy"), "http_failures", t.GetHttpFailures(), otherCount{"tcp_failures", t.GetTcpFailures(), 2}, otherCount{"timeouts", t.GetTimeouts(), 3})
	}
}

// otherCount is how many failures of a kind take a node out; 0 when absent.
type otherCount struct {
	name            string
	count, fallback int32
}

// otherCounts warns of thresholds beside the one by which data planes go.
func (c *checker) otherCounts(path, main string, count int32, others ...otherCount) {
	for _, o := range others {
		if o.count > 0 && o.count <= maxThreshold && o.count != o.fallback && o.count != count {
			c.warn(joinPath(path, o.name), "has no effect: data planes count all kinds of failures together, up to "+main, "")
		}
	}
}

// seconds checks a duration that cannot be nothing.
func (c *checker) seconds(path string, seconds float64) {
	if seconds <= 0 || seconds > maxSeconds {
		c.add(path, CodeInvalid, fmt.Sprintf("%s is not a positive number of seconds", formatNumber(seconds)), "")
	}
}

// maxThreshold is the most that a health check counts to, in API7.
const maxThreshold = 254

func (c *checker) healthy(path string, t *musterv1.HealthyThreshold, least float64, passive bool) {
	if t == nil {
		return
	}
	c.interval(joinPath(path, "interval"), t.Interval, passive)
	c.statuses(joinPath(path, "http_statuses"), t.GetHttpStatuses())
	c.threshold(joinPath(path, "successes"), t.Successes, least)
}

func (c *checker) unhealthy(path string, t *musterv1.UnhealthyThreshold, least float64, passive bool) {
	if t == nil {
		return
	}
	c.interval(joinPath(path, "interval"), t.Interval, passive)
	c.statuses(joinPath(path, "http_statuses"), t.GetHttpStatuses())
	c.threshold(joinPath(path, "http_failures"), t.HttpFailures, least)
	c.threshold(joinPath(path, "tcp_failures"), t.TcpFailures, least)
	c.threshold(joinPath(path, "timeouts"), t.Timeouts, least)
}

func (c *checker) interval(path string, interval *float64, passive bool) {
	switch {
	case interval == nil:
	case passive:
		c.add(path, CodeUnknown, "passive checks have no interval", "remove the field; it belongs to checks.active")
	default:
		c.seconds(path, *interval)
	}
}

func (c *checker) threshold(path string, value *int32, least float64) {
	if value != nil {
		c.within(path, float64(*value), least, maxThreshold)
	}
}

func (c *checker) statuses(path string, statuses []int32) {
	seen := map[int32]bool{}
	for i, status := range statuses {
		at := joinPath(path, indexSegment(i))
		c.within(at, float64(status), 100, 599)
		if seen[status] {
			c.add(at, CodeDuplicate, fmt.Sprintf("%d is already in the list", status), "remove one")
		}
		seen[status] = true
	}
}
