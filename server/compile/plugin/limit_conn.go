package plugin

import (
	"cmp"
	"slices"
	"strings"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	connectionlimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/connection_limit/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/resource"
)

func limitConn() Plugin {
	return Plugin{
		Name: "limit-conn",
		Text: `Limits the number of concurrent requests to the upstream, per route. Excess requests get 503. On a stream
route it limits connections, and closes excess ones.

With policy local each data plane counts separately; with other policies they share the count. Up to burst
requests above conn pass immediately; API7 delays them.

Envoy alone counts all callers of a route together, and each route of a service separately. For other keys, policies, status codes or messages, and
for a global rule, it needs [an agent](../operate/agent-plugins.md), and the routes of a service then share one counter.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      limit-conn: {conn: 50, burst: 0, default_conn_delay: 0.1, key: remote_addr, policy: group}
    routes:
      - {name: orders, uris: [/orders/*]}
stream_routes:
  - name: mysql
    server_port: 3306
    upstream: {nodes: [{host: 10.0.0.6, port: 3306}]}
    plugins:
      limit-conn: {conn: 100, burst: 0, default_conn_delay: 0.1, key: server_addr}`,
		Position:      accessAt(200),
		ChangesStatus: true,
		Inspects:      countedVariables,
		variables: func(c Config) []use {
			if !isShared(c) {
				return nil // it counts by upstream
			}
			return limitVariables(c)
		},
		Environment: redisEnvironment(),
		Phase:       Limiting,
		SideBySide:  true,
		Filters:     []Filter{accessFilter(), windowsFilter()}, // limit-count has shared parts, with which the second would always be on
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"conn": {"type": "integer", "minimum": 1, "maximum": 1000000, "description": "Maximum number of concurrent requests."},
				"burst": {"type": "integer", "minimum": 0, "maximum": 1000000, "description": "Number of additional requests allowed above conn."},
				"default_conn_delay": {"type": "number", "exclusiveMinimum": 0, "description": "Has no effect: no request is delayed."},
				"only_use_default_delay": {"type": "boolean", "default": false, "description": "Has no effect: no request is delayed."},
				"key_type": {"type": "string", "enum": ["var", "var_combination"], "default": "var", "description": "The type of key: a variable, or a combination such as \"$server_addr $route_id\"."},
				"key": {"type": "string", "minLength": 1, "description": "The key to count by: server_addr, route_id, route_name, service_id, service_name, or a key of limit-count."},
				`+policyFields+`,
				"rejected_msg": {"type": "string", "minLength": 1, "description": "Response message for rejected requests, as in limit-count."},
				"key_ttl": {"type": "integer", "default": 3600, "minimum": 1, "maximum": 31536000, "description": "Seconds after which Redis treats a request as finished, for example if its data plane crashed."},
				"rules": {"x-unsupported": "limit-conn has one limit"}
			},
			"required": ["conn", "burst", "default_conn_delay", "key"]
		}`).on(`{
			"type": "object",
			"properties": {
				"conn": {"type": "integer", "minimum": 1, "maximum": 1000000, "description": "Maximum number of concurrent connections."},
				"burst": {"type": "integer", "minimum": 0, "maximum": 1000000, "description": "Number of additional connections allowed above conn."},
				"default_conn_delay": {"type": "number", "exclusiveMinimum": 0, "description": "Has no effect: no connection is delayed."},
				"only_use_default_delay": {"type": "boolean", "default": false, "description": "Has no effect: no connection is delayed."},
				"key_type": {"type": "string", "enum": ["var", "var_combination"], "default": "var", "description": "The type of key: a variable, or a combination such as \"$server_addr $server_port\"."},
				"key": {"type": "string", "minLength": 1, "description": "The key to count by: server_addr or server_port."}
			},
			"required": ["conn", "burst", "default_conn_delay", "key"]
		}`, resource.WhereStreamRoute),
		Check: func(config Config) resource.Problems {
			switch {
			case isShared(config):
				return checkPolicy(config)
			case byEnvoyAlone(config):
				return nil
			case config.where == resource.WhereStreamRoute:
				return problemAt("key", resource.CodeUnsupported, "clients cannot be counted separately, because Envoy counts connections per route", "write key: server_addr to count all together")
			}
			_, problems := sharedCounters(config, "")
			return problems
		},
		CheckNew: func(config Config) resource.Problems {
			return slices.Concat(checkUnusedRedis(config), checkDollarKey(config), warnOfConnBurst(config))
		},
		Compile: func(out *Output, config Config) {
			if isShared(config) || !byEnvoyAlone(config) {
				compileSharedLimit(out, "limit-conn", config)
				return
			}
			out.Tuning.MaxRequests = atOnce(config)
		},
		Stream: func(config Config) *listenerv3.Filter {
			return networkFilter("limit-conn", &connectionlimitv3.ConnectionLimit{StatPrefix: "stream", MaxConnections: wrapperspb.UInt64(uint64(atOnce(config)))})
		},
	}
}

// byEnvoyAlone reports whether Envoy can keep a local limit. It counts all that go to an upstream, and has
// one answer for those that are too many.
func byEnvoyAlone(config Config) bool {
	fields := config.GetFields()
	keys, alike := []string{fields["key"].GetStringValue()}, []string{"server_addr", "route_id", "route_name", "service_id", "service_name"}
	if fields["key_type"].GetStringValue() == "var_combination" {
		keys = strings.FieldsFunc(keys[0], func(r rune) bool { return strings.ContainsRune("${} ", r) })
	}
	switch {
	case config.where == resource.WhereStreamRoute:
		alike = []string{"server_addr", "server_port"}
	case config.where == resource.WhereGlobalRule, fields["rejected_msg"] != nil, cmp.Or(fields["rejected_code"].GetNumberValue(), 503) != 503:
		return false
	}
	return !slices.ContainsFunc(keys, func(key string) bool { return !slices.Contains(alike, key) })
}

// atOnce is how many requests or connections pass at once.
func atOnce(config Config) uint32 {
	return uint32(config.GetFields()["conn"].GetNumberValue() + config.GetFields()["burst"].GetNumberValue())
}

func networkFilter(name string, config proto.Message) *listenerv3.Filter {
	return &listenerv3.Filter{Name: name, ConfigType: &listenerv3.Filter_TypedConfig{TypedConfig: packed(config)}}
}
