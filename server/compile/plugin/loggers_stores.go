package plugin

import (
	"fmt"
	"net/netip"
	"net/url"
	"regexp"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/resource"
)

// Fields that several loggers have.
const (
	storeAddress = `
		"host": {"type": "string", "description": "A name or an IP address."},
		"port": {"type": "integer", "minimum": 1, "maximum": 65535, "description": "The port there."}`
	storeHeaders = `"headers": {"type": "object", "additionalProperties": {"type": "string"}, "x-secret": true, "description": "Headers of the requests to the store."}`
	storeURLs    = `"endpoint_addrs": {"type": "array", "minItems": 1, "items": {"type": "string"}, "description": "URLs of the store. When one fails, the next is used."}`
	storeTLS     = `"tls": {"type": "boolean", "default": false, "description": "Whether the connection has TLS."}`
)

func storeTimeout(unit string, usual int) string {
	return fmt.Sprintf(`"timeout": {"type": "integer", "minimum": 1, "maximum": 3600000, "default": %d, "description": "%s that a try may take."}`, usual, unit)
}

func storeVerify(usual bool) string {
	return fmt.Sprintf(`"ssl_verify": {"type": "boolean", "default": %t, "description": "Whether the store's certificate is verified, by the authorities of the data plane's machine."}`, usual)
}

// tunings are fields with which APISIX tunes its Lua libraries.
func tunings(names string) string {
	return `"` + strings.Join(strings.Fields(names), `": {"x-unused": true}, "`) + `": {"x-unused": true}`
}

func httpLogger() Plugin {
	return storeLogger(Plugin{
		Name: firstLogger,
		Text: "Posts an entry for each request to a URL, in batches.",
		Example: `
global_rules:
  http-logger: {uri: "http://logs.internal:8080/gateway", max_retry_count: 10}`,
		Check: checkHTTPStore,
	}, `{"type": "object", "required": ["uri"], "properties": {
		"uri": {"type": "string", "description": "Where batches go. It may hold a user and a password."},
		"auth_header": {"type": "string", "x-secret": true, "pattern": "^[^\\x00-\\x1f]*$", "description": "The header Authorization."},
		"concat_method": {"type": "string", "enum": ["json", "new_line"], "default": "json", "description": "A batch is an array of JSON, or has an entry on each line."},
		`+storeHeaders+`, `+storeTimeout("Seconds", 3)+`, `+storeVerify(false)+`}}`)
}

func tcpLogger() Plugin {
	return storeLogger(Plugin{
		Name: "tcp-logger",
		Text: `Sends an entry for each request over TCP, in batches.

A batch is an array of JSON. Unlike APISIX, muster ends it with a newline and keeps the connection.`,
		Example: `
global_rules:
  tcp-logger: {host: logstash.internal, port: 5044}`,
		Check: checkSocketStore,
	}, `{"type": "object", "required": ["host", "port"], "properties": {`+storeAddress+`, `+storeTLS+`,
		"tls_options": {"type": "string", "description": "The server name for TLS. The default is the host."},
		`+storeTimeout("Milliseconds", 1000)+`, `+storeVerify(false)+`}}`)
}

func udpLogger() Plugin {
	return storeLogger(Plugin{
		Name: "udp-logger",
		Text: `Sends an entry for each request over UDP, in batches.

A datagram is an array of JSON. A batch leaves before it outgrows one.`,
		Example: `
global_rules:
  udp-logger: {host: logstash.internal, port: 5044, batch_max_size: 1}`,
		Check: checkSocketStore,
	}, `{"type": "object", "required": ["host", "port"], "properties": {`+storeAddress+`, `+storeTimeout("Seconds", 3)+`}}`)
}

func syslog() Plugin {
	return storeLogger(Plugin{
		Name: "syslog",
		Text: `Sends an entry for each request to a syslog server.

Messages follow RFC 5424, with APISIX's values: facility syslog, severity info, the request's host, and the
application apisix. flush_limit, drop_limit and pool_size have no effect.`,
		Example: `
global_rules:
  syslog: {host: syslog.internal, port: 514}`,
		Check: checkSocketStore,
	}, `{"type": "object", "required": ["host", "port"], "properties": {`+storeAddress+`, `+storeTLS+`,
		"sock_type": {"type": "string", "enum": ["tcp", "udp"], "default": "tcp", "description": "A message is a line, or a datagram."},
		`+storeTimeout("Milliseconds", 3000)+`, `+storeVerify(false)+`, `+tunings("flush_limit drop_limit pool_size")+`}}`)
}

func kafkaLogger() Plugin {
	return storeLogger(Plugin{
		Name: "kafka-logger",
		Text: `Writes an entry for each request to a topic of Apache Kafka.

As in APISIX, a message is a whole batch, as an array of JSON. cluster_name, api_version, meta_refresh_interval and the
fields that begin with producer_ have no effect.`,
		Example: `
global_rules:
  kafka-logger:
    brokers: [{host: kafka.internal, port: 9092}]
    kafka_topic: requests`,
		Check: checkKafka,
	}, `{"type": "object", "required": ["kafka_topic"], "oneOf": [{"required": ["brokers"]}, {"required": ["broker_list"]}], "properties": {
		"brokers": {"type": "array", "minItems": 1, "description": "Some brokers of the cluster.", "items": {"type": "object", "required": ["host", "port"], "properties": {`+storeAddress+`,
			"sasl_config": {"type": "object", "required": ["user", "password"], "description": "The login. The first one counts for all brokers.", "properties": {
				"mechanism": {"type": "string", "enum": ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"], "default": "PLAIN", "description": "That of SASL."},
				"user": {"type": "string", "description": "Who logs in."},
				"password": {"type": "string", "x-secret": true, "description": "The user's password."}}}}}},
		"broker_list": {"type": "object", "additionalProperties": {"type": "integer", "minimum": 1, "maximum": 65535}, "description": "The older form of brokers: ports by host."},
		"kafka_topic": {"type": "string", "minLength": 1, "description": "The topic."},
		"key": {"type": "string", "description": "The key of all messages. Without one they are spread over the partitions."},
		"required_acks": {"type": "integer", "enum": [1, -1], "default": 1, "description": "Whether the leader must have a message, or all replicas in sync."},
		"meta_format": {"type": "string", "enum": ["default", "origin"], "default": "default", "description": "With origin, an entry is the request as HTTP writes it."},
		"tls": {"type": "object", "description": "If given, connections have TLS.", "properties": {
			"verify": {"type": "boolean", "default": false, "description": "Whether the brokers' certificates are verified."}}},
		`+storeTimeout("Seconds", 3)+`, `+tunings(`cluster_name api_version meta_refresh_interval
			producer_type producer_batch_num producer_batch_size producer_max_buffering producer_time_linger`)+`}}`)
}

func lokiLogger() Plugin {
	return storeLogger(Plugin{
		Name: "loki-logger",
		Text: `Pushes an entry for each request to Grafana Loki.

Connections are kept: the fields that begin with keepalive have no effect.`,
		Example: `
global_rules:
  loki-logger:
    endpoint_addrs: ["http://loki.internal:3100"]
    log_labels: {job: gateway, service: $service_name}`,
		Check: func(c Config) resource.Problems {
			problems := checkHTTPStore(c)
			for _, name := range sortedKeys(c.GetFields()["log_labels"].GetStructValue().GetFields()) {
				if !lokiLabel.MatchString(name) {
					problems = append(problems, problemAt(below("log_labels", name), resource.CodeInvalid, "is no name of a label", "use letters, digits and _")...)
				}
			}
			return problems
		},
	}, `{"type": "object", "required": ["endpoint_addrs"], "properties": {`+storeURLs+`,
		"endpoint_uri": {"type": "string", "pattern": "^/", "default": "/loki/api/v1/push", "description": "The path there."},
		"tenant_id": {"type": "string", "default": "fake", "description": "The header X-Scope-OrgID. VictoriaLogs takes only digits there."},
		"log_labels": {"type": "object", "additionalProperties": {"type": "string"}, "default": {"job": "apisix"}, "description": "The labels. Values may hold variables; each set of values is a stream in Loki."},
		`+storeHeaders+`, `+storeTimeout("Milliseconds", 3000)+`, `+storeVerify(false)+`, `+tunings("keepalive keepalive_timeout keepalive_pool")+`}}`)
}

func elasticsearchLogger() Plugin {
	return storeLogger(Plugin{
		Name: "elasticsearch-logger",
		Text: `Indexes an entry for each request in Elasticsearch 7 or later, or in OpenSearch.

Of a batch, only those entries are sent again that the store was too busy for. Those that it refuses count as dropped.
In the default entry, clients choose the names below request.headers and request.querystring, and may choose some that the
index refuses. Map those two as flattened (flat_object in OpenSearch), or give a log_format.`,
		Example: `
global_rules:
  elasticsearch-logger:
    endpoint_addrs: ["https://search.internal:9200"]
    field: {index: "gateway-{%Y.%m.%d}"}`,
		Check: checkHTTPStore,
	}, `{"type": "object", "required": ["field"], "oneOf": [{"required": ["endpoint_addrs"]}, {"required": ["endpoint_addr"]}], "properties": {`+storeURLs+`,
		"endpoint_addr": {"type": "string", "description": "The older form of endpoint_addrs: one URL."},
		"field": {"type": "object", "required": ["index"], "description": "Where entries go.", "properties": {`+tunings("type")+`,
			"index": {"type": "string", "pattern": "^([^%]|%[YymdHj])+$", "description": "The index. It may hold variables, and in braces the request's date in UTC, by %Y %y %m %d %H %j."}}},
		"auth": {"type": "object", "required": ["username", "password"], "description": "For basic authentication.", "properties": {
			"username": {"type": "string", "description": "Who logs in."},
			"password": {"type": "string", "x-secret": true, "description": "The user's password."}}},
		`+storeHeaders+`, `+storeTimeout("Seconds", 10)+`, `+storeVerify(true)+`}}`)
}

func otlpLogger() Plugin {
	return storeLogger(Plugin{
		Name: "otlp-logger",
		Text: `Sends an entry for each request to an OpenTelemetry collector, by OTLP over HTTP.

The entry is the body of a log record, as a map. APISIX has no such plugin.`,
		Example: `
global_rules:
  otlp-logger: {uri: "http://collector.internal:4318/v1/logs", resource: {service.name: edge}}`,
		Check: checkHTTPStore,
	}, `{"type": "object", "required": ["uri"], "properties": {
		"uri": {"type": "string", "description": "The collector's URL, with its path."},
		"resource": {"type": "object", "additionalProperties": {"type": "string"}, "description": "Attributes of the resource. service.name is muster unless given; service.instance.id and host.name name the data plane."},
		`+storeHeaders+`, `+storeTimeout("Seconds", 10)+`, `+storeVerify(true)+`}}`)
}

var (
	lokiLabel = regexp.MustCompile(`^[A-Za-z_]\w*$`)
	storeName = regexp.MustCompile(`^[\w.-]+$`) // of a host or a header
)

func checkHTTPStore(c Config) resource.Problems {
	var problems resource.Problems
	urls := map[string]*structpb.Value{"uri": c.GetFields()["uri"], "endpoint_addr": c.GetFields()["endpoint_addr"]}
	for i, addr := range c.GetFields()["endpoint_addrs"].GetListValue().GetValues() {
		urls[fmt.Sprintf("endpoint_addrs[%d]", i)] = addr
	}
	for _, path := range sortedKeys(urls) {
		text := urls[path].GetStringValue()
		if urls[path] == nil || resource.IsSecretRef(text) {
			continue
		}
		if u, err := url.Parse(text); err == nil {
			u.User = nil // loggers can send a login, which Envoy's callouts cannot
			text = u.String()
		}
		if parseURL(text) == nil {
			problems = append(problems, problemAt(path, resource.CodeInvalid, "is no URL of a log store", "for example https://logs.internal:8443")...)
		}
	}
	headers := c.GetFields()["headers"].GetStructValue().GetFields()
	for _, name := range sortedKeys(headers) {
		if !storeName.MatchString(name) || strings.ContainsAny(headers[name].GetStringValue(), "\x00\r\n") {
			problems = append(problems, problemAt(below("headers", name), resource.CodeInvalid, "is no header", "a name has letters, digits and dashes, and a value is one line")...)
		}
	}
	return problems
}

func checkStoreHost(path, host string) resource.Problems {
	if _, err := netip.ParseAddr(host); err == nil || storeName.MatchString(host) || resource.IsSecretRef(host) {
		return nil
	}
	return problemAt(path, resource.CodeInvalid, "is neither a name nor an IP address", "write it without scheme, port and brackets")
}

func checkSocketStore(c Config) resource.Problems {
	if c.GetFields()["tls"].GetBoolValue() && c.GetFields()["sock_type"].GetStringValue() == "udp" {
		return problemAt("tls", resource.CodeConflict, "there is no TLS over UDP", "set sock_type to tcp")
	}
	return checkStoreHost("host", c.GetFields()["host"].GetStringValue())
}

func checkKafka(c Config) resource.Problems {
	var problems resource.Problems
	for i, b := range c.GetFields()["brokers"].GetListValue().GetValues() {
		problems = append(problems, checkStoreHost(fmt.Sprintf("brokers[%d].host", i), b.GetStructValue().GetFields()["host"].GetStringValue())...)
	}
	list := c.GetFields()["broker_list"].GetStructValue()
	if list != nil && len(list.GetFields()) == 0 {
		return problemAt("broker_list", resource.CodeRequired, "names no broker", "")
	}
	for _, host := range sortedKeys(list.GetFields()) {
		problems = append(problems, checkStoreHost(below("broker_list", host), host)...)
	}
	return problems
}
