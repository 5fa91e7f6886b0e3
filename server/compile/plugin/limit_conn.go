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
		Text: `Limits how many requests to the upstream run at once, for each route. Others are answered 503. On a
stream route it limits connections, and closes others.

With policy local each data plane counts for itself, with another all count together. Up to burst requests
above conn pass at once; API7 delays them.

Envoy by itself counts all callers of a route together. For other keys, policies, statuses or texts, and for a global
rule, it needs [an agent](extensions.md), and the routes of a service have one counter.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      limit-conn: {conn: 50, burst: 10, default_conn_delay: 0.1, key: remote_addr, policy: group}
    routes:
      - {name: orders, uris: [/orders/*]}`,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"conn": {"type": "integer", "minimum": 1, "maximum": 1000000, "description": "How many requests run at once."},
				"burst": {"type": "integer", "minimum": 0, "maximum": 1000000, "description": "How many requests above conn pass."},
				"default_conn_delay": {"type": "number", "exclusiveMinimum": 0, "description": "Has no effect: no request is delayed."},
				"only_use_default_delay": {"type": "boolean", "default": false, "description": "Has no effect: no request is delayed."},
				"key_type": {"type": "string", "enum": ["var", "var_combination"], "default": "var", "description": "What key is: a variable, or a combination such as \"$server_addr $route_id\"."},
				"key": {"type": "string", "minLength": 1, "description": "What is counted apart: server_addr, route_id, route_name, service_id, service_name, or a key of limit-count."},
				`+policyFields+`,
				"rejected_msg": {"type": "string", "minLength": 1, "description": "The text that others are answered, as in limit-count."},
				"key_ttl": {"type": "integer", "default": 3600, "minimum": 1, "maximum": 31536000, "description": "After how many seconds Redis takes a request for ended, such as one of a data plane that died."},
				"rules": {"x-unsupported": "limit-conn has one limit"}
			},
			"required": ["conn", "burst", "default_conn_delay", "key"]
		}`).on(`{
			"type": "object",
			"properties": {
				"conn": {"type": "integer", "minimum": 1, "maximum": 1000000, "description": "How many connections are open at once."},
				"burst": {"type": "integer", "minimum": 0, "maximum": 1000000, "description": "How many connections above conn pass."},
				"default_conn_delay": {"type": "number", "exclusiveMinimum": 0, "description": "Has no effect: no connection is delayed."},
				"only_use_default_delay": {"type": "boolean", "default": false, "description": "Has no effect: no connection is delayed."},
				"key_type": {"type": "string", "enum": ["var", "var_combination"], "default": "var", "description": "What key is: a variable, or a combination such as \"$server_addr $server_port\"."},
				"key": {"type": "string", "minLength": 1, "description": "What is counted apart: server_addr or server_port."}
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
				return problemAt("key", resource.CodeUnsupported, "clients cannot be counted apart, as Envoy counts the connections of a route", "write key: server_addr to count all together")
			}
			_, problems := sharedCounters(config, "")
			return problems
		},
		CheckNew: checkUnusedRedis,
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
