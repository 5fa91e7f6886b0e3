package convert

import (
	"cmp"
	"net"
	"strconv"

	"github.com/musterhq/muster/wire"
)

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
		redisSettings(c, config)
	default:
		k.left(policy, "becomes local: each data plane counts separately", "")
		return
	}
	config["allow_degradation"] = c.get("fault_tolerant").is(true)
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

func redisSettings(c *value, config map[string]any) {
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
		config["redis_ssl"], config["redis_ssl_verify"] = true, redisField(c, "ssl_verify").is(false)
	}
	// Windows of rate-limiting-advanced slide by default.
	if c.has("window_size") && c.get("window_type").text() != "fixed" {
		config["window_type"] = "sliding"
	}
}
