package convert

import (
	"cmp"
	"net"
	"slices"
	"strconv"

	"github.com/musterhq/muster/wire"
)

var kongWindows = []struct {
	name    string
	seconds float64
}{{"second", 1}, {"minute", 60}, {"hour", 3600}, {"day", 86400}, {"month", 30 * 86400}, {"year", 365 * 86400}}

// rateLimiting makes limit-count of Kong's windows. A consumer can have one limit only: that
// which allows the fewest requests in the long run.
func (k *kong) rateLimiting(p *kongPlugin) map[string]any {
	c := p.config
	config := map[string]any{"rejected_code": c.get("error_code").number(429)}
	if message := c.get("error_message").text(); message != "" && message != "API rate limit exceeded" {
		config["rejected_msg"] = message
	}
	if c.get("hide_client_headers").is(false) {
		config["show_limit_quota_header"] = false
	}
	k.limitPolicy(c, config)
	key := "remote_addr"
	switch by := cmp.Or(c.get("limit_by"), c.get("identifier")); by.text() {
	case "ip":
	case "header":
		key = variableOf(c.get("header_name").text())
		// Kong's authentication has written these by then; here they would still be the client's.
		if k.authenticates && slices.Contains([]string{"http_x_consumer_id", "http_x_consumer_username", "http_x_consumer_custom_id", "http_x_credential_identifier"}, key) {
			k.left(c.get("header_name"), "is skipped: requests are counted by their consumer", "")
			key = "consumer_name"
		}
	case "service", "route", "path":
		config["key_type"], key = "constant", "all"
	default:
		if cmp.Or(by.text(), "consumer") != "consumer" {
			k.left(by, "is skipped: requests are counted by their consumer", "")
		}
		if k.authenticates || p.forConsumers { // as in Kong, requests without a consumer count by their address
			key = "consumer_name"
		}
	}
	type window struct{ count, seconds float64 }
	var windows []window
	for _, w := range kongWindows {
		if count := c.get(w.name).number(0); count > 0 {
			windows = append(windows, window{count, w.seconds})
			k.noteCalendar(c.get(w.name), w.seconds)
		}
	}
	sizes, counts := c.get("window_size").items(), c.get("limit").items() // of rate-limiting-advanced
	if len(sizes) != len(counts) {
		p.refuse(p.value, "limit and window_size must have the same length")
		return nil
	}
	for i, limit := range counts {
		windows = append(windows, window{limit.number(0), sizes[i].number(60)})
	}
	// Where a window is shorter than the interval, each request asks Redis.
	if every := c.get("sync_rate").number(0); every > 0 && config["policy"] != nil && config["policy"] != "group" &&
		!slices.ContainsFunc(windows, func(w window) bool { return w.seconds <= every }) {
		config["sync_interval"] = max(every, 0.1)
	}
	switch {
	case len(windows) == 0:
		c.unread(func(v *value) {
			if v.invalid() {
				p.refuse(v, notUnderstood(v))
			}
		})
		p.refuse(p.value, "it has no limit")
		return nil
	case len(windows) > 1 && (!p.forConsumers || config["policy"] != nil):
		var rules []any
		if config["key_type"] == nil {
			key = "$" + key
		}
		delete(config, "key_type")
		for _, w := range windows {
			rules = append(rules, map[string]any{"count": w.count, "time_window": w.seconds, "key": key})
		}
		config["rules"] = rules
		return config
	case len(windows) > 1:
		k.left(c, "becomes its lowest limit: a consumer can have only one", "")
	}
	lowest := slices.MinFunc(windows, func(a, b window) int { return cmp.Compare(a.count/a.seconds, b.count/b.seconds) })
	config["key"], config["count"], config["time_window"] = key, lowest.count, lowest.seconds
	return config
}

// noteCalendar reports a window of a day or more. Kong's begin with the calendar, which callers notice at that length.
func (k *kong) noteCalendar(window *value, seconds float64) {
	if seconds >= 86400 {
		k.left(window, "becomes a window of "+formatKongNumber(seconds)+" seconds that begins with the first request, while Kong follows the UTC calendar", "")
	}
}

func (p *kongPlugin) countsByService() bool {
	return cmp.Or(p.config.get("limit_by"), p.config.get("identifier")).text() == "service"
}

// limitPolicy adds to a limit where it is counted. Kong's policy cluster counts in its database; group
// needs none.
func (k *kong) limitPolicy(c *value, config map[string]any) {
	switch policy := cmp.Or(c.get("policy"), c.get("strategy")); policy.text() {
	case "", "local":
		return
	case "cluster":
		config["policy"] = wire.PolicyGroup
	case "redis":
		if !redisServers(c, config) {
			k.left(policy, "specifies no Redis server, and becomes group: data planes share the count without one", "")
			config["policy"] = wire.PolicyGroup
			break
		}
		k.redisSettings(c, config)
	default:
		k.left(policy, "becomes local: each data plane counts separately", "")
		return
	}
	if c.get("fault_tolerant").is(k.oldKong) {
		config["allow_degradation"] = true
	}
}

// redisField finds a setting of Redis, which older files write as redis_<name>.
func redisField(c *value, name string) *value {
	return cmp.Or(c.get("redis", name), c.get("redis_"+name))
}

// redisServers sets the policy and its addresses, and reports whether there are any.
func redisServers(c *value, config map[string]any) bool {
	var sentinels, nodes []any
	redisNodes(c, "sentinel", func(host string, port float64) {
		sentinels = append(sentinels, map[string]any{"host": host, "port": port})
	})
	redisNodes(c, "cluster", func(host string, port float64) {
		nodes = append(nodes, net.JoinHostPort(host, strconv.Itoa(int(port))))
	})
	switch host := redisField(c, "host").text(); {
	case nodes != nil:
		config["policy"], config["redis_cluster_nodes"] = wire.PolicyCluster, nodes
	case sentinels != nil:
		config["policy"], config["redis_sentinels"] = wire.PolicySentinel, sentinels
		config["redis_master_name"] = redisField(c, "sentinel_master").text()
	case host != "":
		config["policy"], config["redis_host"], config["redis_port"] = wire.PolicyRedis, host, redisField(c, "port").number(6379)
	}
	return config["policy"] != nil
}

func redisNodes(c *value, kind string, visit func(host string, port float64)) {
	nodes := redisField(c, kind+"_nodes").items()
	for _, n := range nodes {
		visit(cmp.Or(n.get("host"), n.get("ip")).text(), n.get("port").number(6379))
	}
	if len(nodes) > 0 {
		return // a dump has the older form, too
	}
	for _, address := range redisField(c, kind+"_addresses").texts() {
		host, port, _ := net.SplitHostPort(address) // the plugin's check reports a bad one
		n, _ := strconv.Atoi(port)
		visit(host, float64(n))
	}
}

func (k *kong) redisSettings(c *value, config map[string]any) {
	for _, name := range []string{"username", "password"} {
		if text := redisField(c, name).text(); text != "" {
			config["redis_"+name] = text
		}
		if text := redisField(c, "sentinel_"+name).text(); text != "" {
			config["sentinel_"+name] = text
		}
	}
	for _, name := range []string{"database", "timeout", "connect_timeout", "read_timeout"} {
		if n := redisField(c, name).number(0); n > 0 {
			config["redis_"+name] = n
		}
	}
	if redisField(c, "ssl").is(false) {
		config["redis_ssl"], config["redis_ssl_verify"] = true, k.safeguard(redisField(c, "ssl_verify"))
	}
	// Windows of rate-limiting-advanced slide by default.
	if c.has("window_size") && c.get("window_type").text() != "fixed" {
		config["window_type"] = "sliding"
	}
}
