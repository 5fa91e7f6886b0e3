package plugin

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// Limits that data planes share are steps of package extension/limits.

// policyFields are the fields of all limits that say where they are counted.
const policyFields = `
	"policy": {"type": "string", "default": "local", "enum": ["local", "group", "redis", "redis-cluster", "redis-sentinel"],
		"description": "Where requests are counted: locally on each data plane, across the group without an external store, or in Redis."},
	"allow_degradation": {"type": "boolean", "default": false,
		"description": "Whether requests are allowed while Redis or an Envoy's agent is unavailable (fail open). With policy group, a disconnected data plane may then use the whole limit."},
	"rejected_code": {"type": "integer", "default": 503, "minimum": 200, "maximum": 599, "description": "Status code for rejected requests. With policy local only 503 or 429, except in limit-conn and on consumers and consumer groups."},
	"redis_host": {"type": "string", "minLength": 1, "description": "The Redis host, for policy redis."},
	"redis_port": {"type": "integer", "default": 6379, "minimum": 1, "maximum": 65535, "description": "The port."},
	"redis_username": {"type": "string", "description": "The Redis ACL username."},
	"redis_password": {"type": "string", "x-secret": true, "description": "The password."},
	"redis_database": {"type": "integer", "default": 0, "minimum": 0, "maximum": 1000000, "description": "The database. A cluster has only one."},
	"redis_timeout": {"type": "integer", "default": 1000, "minimum": 1, "maximum": 30000, "description": "Redis timeout in milliseconds."},
	"redis_connect_timeout": {"type": "integer", "minimum": 1, "maximum": 30000, "description": "Connect timeout; overrides redis_timeout."},
	"redis_read_timeout": {"type": "integer", "minimum": 1, "maximum": 30000, "description": "Read timeout; overrides redis_timeout."},
	"redis_keepalive_timeout": {"type": "integer", "default": 60000, "minimum": 1, "maximum": 86400000, "description": "Idle timeout of connections, in milliseconds."},
	"redis_keepalive_pool": {"type": "integer", "default": 100, "minimum": 1, "maximum": 10000, "description": "Maximum number of connections from a data plane to each server."},
	"redis_ssl": {"type": "boolean", "default": false, "description": "Whether connections use TLS."},
	"redis_ssl_verify": {"type": "boolean", "default": true, "description": "Whether certificates are verified. That of a cluster's node, or of a master that sentinels name, must be valid for its address or for one of the configured hosts."},
	"redis_ssl_ca": ` + caSchema + `,
	"redis_cluster_nodes": {"type": "array", "minItems": 1, "items": {"type": "string"}, "description": "Seed nodes as host:port, for policy redis-cluster."},
	"redis_cluster_name": {"type": "string", "description": "Has no effect: the nodes identify the cluster."},
	"redis_cluster_ssl": {"type": "boolean", "default": false, "description": "As redis_ssl, for a cluster."},
	"redis_cluster_ssl_verify": {"type": "boolean", "default": true, "description": "As redis_ssl_verify, for a cluster."},
	"redis_sentinels": {"type": "array", "minItems": 1, "description": "The sentinels, for policy redis-sentinel.",
		"items": {"type": "object", "required": ["host", "port"], "properties": {
			"host": {"type": "string", "minLength": 1, "description": "A sentinel's host."},
			"port": {"type": "integer", "minimum": 1, "maximum": 65535, "description": "The port."}
		}}},
	"redis_master_name": {"type": "string", "minLength": 1, "description": "The master name configured in the sentinels."},
	"redis_role": {"type": "string", "default": "master", "x-only": ["master"], "x-reason": "a replica cannot count", "description": "Which server is used."},
	"sentinel_username": {"type": "string", "description": "The username for the sentinels."},
	"sentinel_password": {"type": "string", "x-secret": true, "description": "The password for the sentinels."}`

const sharedHint = "use policy: group, or a Redis policy"

func policyOf(config Config) string {
	return cmp.Or(config.GetFields()["policy"].GetStringValue(), wire.PolicyLocal)
}

func isShared(config Config) bool { return policyOf(config) != wire.PolicyLocal }

func inRedis(config Config) bool { return strings.HasPrefix(policyOf(config), wire.PolicyRedis) }

// checkPolicy checks the fields that depend on the policy. A local limit can answer only some statuses.
func checkPolicy(config Config, statuses ...any) (problems resource.Problems) {
	l := wire.Limit{RejectedCode: int(config.GetFields()["rejected_code"].GetNumberValue())}
	if isShared(config) || config.GetFields()["window_type"] != nil {
		config.decode(&l) // costly, and a plain local limit does not need it
	}
	switch {
	case isShared(config) || config.GetFields()["rejected_code"] == nil:
	case config.ofConsumer():
		problems = checkOwnStatus(config)
	case !slices.Contains(statuses, any(l.RejectedCode)):
		problems = problemAt("rejected_code", resource.CodeUnsupported, "is not supported: policy local allows only "+list(statuses), sharedHint)
	}
	if l.WindowType == "sliding" && !inRedis(config) {
		problems = append(problems, problemAt("window_type", resource.CodeUnsupported, "is not supported: sliding windows need Redis", "remove it")...)
	}
	if l.WindowType == tokenBucket && isShared(config) {
		problems = append(problems, problemAt("window_type", resource.CodeUnsupported, "is not supported: token buckets need policy local", "remove it")...)
	}
	for _, name := range map[string][]string{
		wire.PolicyRedis: {"redis_host"}, wire.PolicyCluster: {"redis_cluster_nodes"}, wire.PolicySentinel: {"redis_sentinels", "redis_master_name"},
	}[l.Policy] {
		if config.GetFields()[name] == nil {
			problems = append(problems, problemAt(name, resource.CodeRequired, "is required with policy "+l.Policy, "")...)
		}
	}
	for i, node := range config.GetFields()["redis_cluster_nodes"].GetListValue().GetValues() {
		host, port, _ := net.SplitHostPort(node.GetStringValue())
		if _, err := strconv.ParseUint(port, 10, 16); err != nil || host == "" {
			problems = append(problems, problemAt(fmt.Sprintf("redis_cluster_nodes[%d]", i), resource.CodeInvalid, "is not host:port", "")...)
		}
	}
	if !isShared(config) {
		return problems
	}
	counters, found := sharedCounters(config, "")
	tooShort := func(c wire.LimitCounter) bool { return c.Window > 0 && float64(c.Window) <= l.SyncInterval }
	if config.GetFields()["sync_interval"] != nil && l.SyncInterval != -1 && (l.SyncInterval < 0.1 || slices.ContainsFunc(counters, tooShort)) {
		problems = append(problems, problemAt("sync_interval", resource.CodeInvalid, "must be at least 0.1 and less than time_window, or -1", "")...)
	}
	return append(problems, found...)
}

// checkUnusedRedis warns of a Redis that the policy does not use, and refuses one whose policy was left out.
func checkUnusedRedis(config Config) resource.Problems {
	for _, name := range []string{"redis_host", "redis_cluster_nodes", "redis_sentinels"} {
		if config.GetFields()[name] != nil && !inRedis(config) {
			return resource.Problems{{
				Path: name, Code: resource.CodeUnsupported, Message: "has no effect with policy " + policyOf(config),
				Hint: "write policy: redis, redis-cluster or redis-sentinel", Warning: config.GetFields()["policy"] != nil,
			}}
		}
	}
	return nil
}

// sharedCounters lists the ways in which the limit of an owner counts.
func sharedCounters(config Config, owner string) (counters []wire.LimitCounter, problems resource.Problems) {
	limit := limitCountOf(config)
	if limit.Group != "" {
		owner = "group/" + limit.Group
	}
	for i, c := range limit.all() {
		counter, path := wire.LimitCounter{Name: owner, Count: int64(c.Count), Window: c.TimeWindow}, "key"
		if limit.Rules != nil {
			counter.Name, path = fmt.Sprintf("%s/%d", owner, i), fmt.Sprintf("rules[%d].key", i)
		}
		names := c.variables()
		if names == nil && limit.Rules == nil && c.KeyType != "constant" {
			problems = problemAt(path, resource.CodeInvalid, "the combination names no variable", `for example "$remote_addr $http_x_tenant"`)
		}
		for _, name := range names {
			switch {
			case sameForAll(name, config.where):
			case name == "http_host":
				counter.By = append(counter.By, "host") // without the port
			case catalog.VariableNamed(name).UsableIn(catalog.InSharedLimits):
				counter.By = append(counter.By, name)
			default:
				problems = append(problems, problemAt(path, resource.CodeUnsupported, fmt.Sprintf("this limit of a %s cannot count by the variable %q", config.where, name),
					limitHint(catalog.InSharedLimits))...)
			}
		}
		counters = append(counters, counter)
	}
	return counters, problems
}

// sameForAll reports whether a variable tells no requests of a limit apart.
func sameForAll(name string, where resource.Where) bool {
	switch name {
	case "route_id", "route_name":
		return where == resource.WhereRoute
	case "service_id", "service_name":
		return where == resource.WhereRoute || where == resource.WhereService
	}
	return name == "server_addr"
}

func sharedLimit(out *Output, config Config) (l wire.Limit) {
	config.decode(&l)
	l.Counters, _ = sharedCounters(config, out.owner.String())
	if inRedis(config) {
		l.Redis = redisOf(config)
	}
	return l
}

func compileSharedLimit(out *Output, plugin string, config Config) {
	l := sharedLimit(out, config)
	l.OfRoute = (plugin == "limit-count" || plugin == "limit-req") && !out.global()
	if l.Degrade {
		out.call(plugin, l, failOpen)
	} else {
		out.call(plugin, l, failClosed)
	}
}

func redisOf(config Config) wire.Redis {
	var c struct {
		wire.Redis
		Host       string   `json:"redis_host"`
		Port       int      `json:"redis_port"`
		Timeout    int64    `json:"redis_timeout"`
		Nodes      []string `json:"redis_cluster_nodes"`
		ClusterTLS bool     `json:"redis_cluster_ssl"`
		Sentinels  []struct {
			Host string
			Port int
		} `json:"redis_sentinels"`
	}
	config.decode(&c)
	add := func(host string, port int) {
		c.Addresses = append(c.Addresses, net.JoinHostPort(strings.Trim(host, "[]"), strconv.Itoa(port)))
	}
	switch policyOf(config) {
	case wire.PolicyCluster:
		c.Addresses, c.TLS = c.Nodes, c.TLS || c.ClusterTLS
	case wire.PolicySentinel:
		for _, s := range c.Sentinels {
			add(s.Host, s.Port)
		}
	default:
		add(c.Host, c.Port)
	}
	c.Verify = c.TLS && verifiesRedis(config)
	c.ConnectTimeout, c.ReadTimeout = cmp.Or(c.ConnectTimeout, c.Timeout), cmp.Or(c.ReadTimeout, c.Timeout)
	return c.Redis
}

// verifiesRedis reports whether a limit verifies certificates. A cluster has two fields for that, and true wins.
func verifiesRedis(config Config) bool {
	given := config.GetFields()["redis_ssl_verify"]
	if cluster := config.GetFields()["redis_cluster_ssl_verify"]; cluster != nil && policyOf(config) == wire.PolicyCluster {
		return cluster.GetBoolValue() || given.GetBoolValue()
	}
	return given == nil || given.GetBoolValue()
}

// IsSharedLimit reports whether the plugin is a limit that package extension counts.
func (c Configured) IsSharedLimit() bool {
	return catalog.PluginNamed(c.Name).Is(catalog.Limits) && isShared(Config{Struct: c.Config})
}

// sharedLimitPosition takes precedence over the position of the limit's plugin.
func sharedLimitPosition() Position { return accessAt(120) }

func redisEnvironment() Environment {
	return Environment{
		Needed: "redis_host redis_cluster_nodes redis_sentinels",
		Related: `policy redis_port redis_database redis_username redis_password redis_ssl redis_ssl_verify redis_ssl_ca redis_cluster_name
			redis_cluster_ssl redis_cluster_ssl_verify redis_master_name sentinel_username sentinel_password`,
	}
}
