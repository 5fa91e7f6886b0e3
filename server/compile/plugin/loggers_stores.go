package plugin

import (
	"fmt"
	"net/netip"
	"net/url"
	"regexp"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/resource"
)

// Fields that several loggers have.
const (
	storeAddress = `
		"host": {"type": "string", "description": "A host name or an IP address."},
		"port": {"type": "integer", "minimum": 1, "maximum": 65535, "description": "The port."}`
	storeHeaders = `"headers": {"type": "object", "additionalProperties": {"type": "string"}, "x-secret": true, "description": "Headers of the requests to the store."}`
	storeURLs    = `"endpoint_addrs": {"type": "array", "minItems": 1, "items": {"type": "string"}, "description": "URLs of the store. When one fails or times out, the next is used."}`
	storeTLS     = `"tls": {"type": "boolean", "default": false, "description": "Whether the connection uses TLS."}`
)

func storeTimeout(unit string, usual int) string {
	return fmt.Sprintf(`"timeout": {"type": "integer", "minimum": 1, "maximum": 3600000, "default": %d, "description": "%s to wait for each attempt."}`, usual, unit)
}

func storeTrust() string { return trustFields("the store's") }

func httpLogger() Plugin {
	return storeLogger(Plugin{
		Name: firstLogger,
		Text: "Sends a log entry for each request to a URL by HTTP POST, in batches.",
		Example: `
global_rules:
  http-logger: {uri: "http://logs.internal:8080/gateway"}`,
		Environment: Environment{Needed: "uri", Related: "auth_header headers ssl_ca"},
		Check:       checkHTTPStore,
	}, `{"type": "object", "required": ["uri"], "properties": {
		"uri": {"type": "string", "description": "URL to which batches are sent. It may contain a username and password."},
		"auth_header": {"type": "string", "x-secret": true, "pattern": "^[^\\x00-\\x1f]*$", "description": "The value of the Authorization header."},
		"concat_method": {"type": "string", "enum": ["json", "new_line"], "default": "json", "description": "Whether a batch is a JSON array, or has one entry per line."},
		`+storeHeaders+`, `+storeTimeout("Seconds", 3)+`, `+storeTrust()+`}}`)
}

func tcpLogger() Plugin {
	p := storeLogger(Plugin{
		Name: "tcp-logger",
		Text: `Sends a log entry for each request over TCP, in batches.

A batch is a JSON array. Unlike APISIX, muster terminates it with a newline and keeps the connection open.`,
		Example: `
global_rules:
  tcp-logger: {host: logstash.internal, port: 5044}`,
		Environment: Environment{Needed: "host", Related: "port tls tls_options ssl_ca"},
		Check:       checkSocketStore,
	}, `{"type": "object", "required": ["host", "port"], "properties": {`+storeAddress+`, `+storeTLS+`,
		"tls_options": {"type": "string", "description": "The server name for TLS. The default is the host."},
		"tls_verify": {"type": "boolean", "description": "APISIX's name for ssl_verify, which it overrides."},
		`+storeTimeout("Milliseconds", 1000)+`, `+storeTrust()+`}}`)
	return editedBy(p, func(fields map[string]*structpb.Value) {
		if verify := fields["tls_verify"]; verify != nil {
			fields["ssl_verify"] = verify
			delete(fields, "tls_verify")
		}
	})
}

func udpLogger() Plugin {
	return storeLogger(Plugin{
		Name: "udp-logger",
		Text: `Sends a log entry for each request over UDP, in batches.

Each datagram is a JSON array. A batch is sent before it exceeds the size of a datagram, and a longer entry is
[truncated](logs.md#batching-and-delivery).`,
		Example: `
global_rules:
  udp-logger: {host: logstash.internal, port: 5044, batch_max_size: 1}`,
		Environment: Environment{Needed: "host", Related: "port"},
		Check:       checkSocketStore,
	}, `{"type": "object", "required": ["host", "port"], "properties": {`+storeAddress+`, `+storeTimeout("Seconds", 3)+`}}`)
}

func syslog() Plugin {
	return storeLogger(Plugin{
		Name: "syslog",
		Text: `Sends a log entry for each request to a syslog server.

Messages follow RFC 5424, with APISIX's values: facility syslog, severity info, the request's host, and the
application apisix. flush_limit, drop_limit and pool_size have no effect.`,
		Example: `
global_rules:
  syslog: {host: syslog.internal, port: 514}`,
		Environment: Environment{Needed: "host", Related: "port tls ssl_ca"},
		Check:       checkSocketStore,
	}, `{"type": "object", "required": ["host", "port"], "properties": {`+storeAddress+`, `+storeTLS+`,
		"sock_type": {"type": "string", "enum": ["tcp", "udp"], "default": "tcp", "description": "The transport: a message is a line over TCP, or a UDP datagram."},
		`+storeTimeout("Milliseconds", 3000)+`, `+storeTrust()+`, `+unused("flush_limit drop_limit pool_size")+`}}`)
}

func kafkaLogger() Plugin {
	p := storeLogger(Plugin{
		Name: "kafka-logger",
		Text: `Writes a log entry for each request to an Apache Kafka topic.

As in APISIX, a message is a whole batch, as a JSON array, and is not compressed. cluster_name, api_version,
meta_refresh_interval and the fields that begin with producer_ have no effect.`,
		Example: `
global_rules:
  kafka-logger:
    brokers: [{host: kafka.internal, port: 9092}]
    kafka_topic: requests`,
		Environment: Environment{Needed: "brokers broker_list", Related: "tls"},
		Check:       checkKafka,
		CheckNew:    func(c Config) resource.Problems { return append(checkTLSFields(c), checkKafkaLogins(c)...) },
	}, `{"type": "object", "required": ["kafka_topic"], "oneOf": [{"required": ["brokers"]}, {"required": ["broker_list"]}], "properties": {
		"brokers": {"type": "array", "minItems": 1, "description": "Seed brokers of the cluster.", "items": {"type": "object", "required": ["host", "port"], "properties": {`+storeAddress+`,
			"sasl_config": {"type": "object", "required": ["user", "password"], "description": "SASL credentials. The first ones apply to all brokers.", "properties": {
				"mechanism": {"type": "string", "enum": ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"], "default": "PLAIN", "description": "The SASL mechanism."},
				"user": {"type": "string", "description": "The username."},
				"password": {"type": "string", "x-secret": true, "description": "The user's password."}}}}}},
		"broker_list": {"type": "object", "additionalProperties": {"type": "integer", "minimum": 1, "maximum": 65535}, "description": "The older form of brokers: ports by host."},
		"kafka_topic": {"type": "string", "minLength": 1, "description": "The topic."},
		"key": {"type": "string", "description": "The key of all messages. Without one they are spread over the partitions."},
		"required_acks": {"type": "integer", "enum": [1, -1], "default": 1, "description": "Whether only the leader (1) or all in-sync replicas (-1) must acknowledge a message."},
		"meta_format": {"type": "string", "enum": ["default", "origin"], "default": "default", "description": "With origin, an entry is the raw HTTP request."},
		"tls": {"type": "object", "description": "If set, connections use TLS.", "properties": {
			"verify": {"type": "boolean", "default": true, "description": "Whether the brokers' certificates are verified. Each must be valid for its broker's address or for the host of a seed."},
			"ca": `+caSchema+`}},
		`+storeTimeout("Seconds", 3)+`, `+unused(`cluster_name api_version meta_refresh_interval
			producer_type producer_batch_num producer_batch_size producer_max_buffering producer_time_linger`)+`}}`)
	return editedBy(p, func(fields map[string]*structpb.Value) {
		if tls := fields["tls"].GetStructValue(); tls != nil && tls.GetFields()["verify"] == nil {
			proto.Merge(tls, &structpb.Struct{Fields: map[string]*structpb.Value{"verify": structpb.NewBoolValue(true)}})
		}
	})
}

// editedBy has a plugin compile an edited copy of each configuration.
func editedBy(p Plugin, edit func(fields map[string]*structpb.Value)) Plugin {
	compile := p.Compile
	p.Compile = func(out *Output, c Config) {
		c.Struct = proto.CloneOf(c.Struct)
		edit(c.GetFields())
		compile(out, c)
	}
	return p
}

func lokiLogger() Plugin {
	return storeLogger(Plugin{
		Name: "loki-logger",
		Text: `Pushes a log entry for each request to Grafana Loki.

Connections are always kept alive: the fields that begin with keepalive have no effect.`,
		Example: `
global_rules:
  loki-logger:
    endpoint_addrs: ["http://loki.internal:3100"]
    log_labels: {job: gateway, service: $service_name}`,
		Environment: Environment{Needed: "endpoint_addrs", Related: "tenant_id headers ssl_ca"},
		templates:   []string{"log_labels"},
		Check: func(c Config) resource.Problems {
			problems := checkHTTPStore(c)
			for _, name := range sortedKeys(c.GetFields()["log_labels"].GetStructValue().GetFields()) {
				if !lokiLabel.MatchString(name) {
					problems = append(problems, problemAt(below("log_labels", name), resource.CodeInvalid, "is not a valid label name", "use letters, digits and _")...)
				}
			}
			return problems
		},
	}, `{"type": "object", "required": ["endpoint_addrs"], "properties": {`+storeURLs+`,
		"endpoint_uri": {"type": "string", "pattern": "^/", "default": "/loki/api/v1/push", "description": "The path of the push API."},
		"tenant_id": {"type": "string", "default": "fake", "description": "The value of the X-Scope-OrgID header. VictoriaLogs accepts only digits."},
		"log_labels": {"type": "object", "additionalProperties": {"type": "string"}, "default": {"job": "apisix"}, "description": "The labels. Values may contain variables; each set of values is a stream in Loki."},
		`+storeHeaders+`, `+storeTimeout("Milliseconds", 3000)+`, `+storeTrust()+`, `+unused("keepalive keepalive_timeout keepalive_pool")+`}}`)
}

func elasticsearchLogger() Plugin {
	return storeLogger(Plugin{
		Name: "elasticsearch-logger",
		Text: `Indexes a log entry for each request in Elasticsearch 7.5 or later, or in OpenSearch.

The index may be a data stream. The default entry includes @timestamp, which data streams require. It is also
added to a log_format if the index is named logs-*-*; for other data streams, put it in the format.

Only the entries of a batch that the store was too busy to accept are retried. In the default entry, clients
control the field names under request.headers and request.querystring, and may send names that conflict in the
index. So a rejected default entry is sent once more without those two and response.headers. To keep them in
every entry, map them as flattened (flat_object in OpenSearch). Other rejected entries count as dropped.`,
		Example: `
global_rules:
  elasticsearch-logger:
    endpoint_addrs: ["https://search.internal:9200"]
    field: {index: "gateway-{%Y.%m.%d}"}`,
		Environment: Environment{Needed: "endpoint_addr endpoint_addrs", Related: "auth headers ssl_ca"},
		templates:   []string{"field"},
		Check:       checkHTTPStore,
	}, `{"type": "object", "required": ["field"], "oneOf": [{"required": ["endpoint_addrs"]}, {"required": ["endpoint_addr"]}], "properties": {`+storeURLs+`,
		"endpoint_addr": {"type": "string", "description": "The older form of endpoint_addrs: one URL."},
		"field": {"type": "object", "required": ["index"], "description": "Where entries are indexed.", "properties": {`+unused("type")+`,
			"index": {"type": "string", "pattern": "^([^%]|%[YymdHj])+$", "description": "The index. It may contain variables and, in braces, the request's UTC date with %Y %y %m %d %H %j."}}},
		"auth": {"type": "object", "required": ["username", "password"], "description": "For basic authentication.", "properties": {
			"username": {"type": "string", "description": "The username."},
			"password": {"type": "string", "x-secret": true, "description": "The user's password."}}},
		`+storeHeaders+`, `+storeTimeout("Seconds", 10)+`, `+storeTrust()+`}}`)
}

func otlpLogger() Plugin {
	return storeLogger(Plugin{
		Name: "otlp-logger",
		Text: `Sends a log entry for each request to an OpenTelemetry collector, by OTLP over HTTP.

The entry is the body of a log record, as a map. APISIX has no such plugin.`,
		Example: `
global_rules:
  otlp-logger: {uri: "http://collector.internal:4318/v1/logs", resource: {service.name: edge}}`,
		Environment: Environment{Needed: "uri", Related: "headers ssl_ca"},
		Check:       checkHTTPStore,
	}, `{"type": "object", "required": ["uri"], "properties": {
		"uri": {"type": "string", "description": "The collector's URL, with its path."},
		"resource": {"type": "object", "additionalProperties": {"type": "string"}, "description": "Resource attributes. service.name defaults to muster; service.instance.id and host.name identify the data plane."},
		`+storeHeaders+`, `+storeTimeout("Seconds", 10)+`, `+storeTrust()+`}}`)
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
			problems = append(problems, problemAt(path, resource.CodeInvalid, "is not a valid log store URL", "for example https://logs.internal:8443")...)
		}
	}
	headers := c.GetFields()["headers"].GetStructValue().GetFields()
	for _, name := range sortedKeys(headers) {
		if !storeName.MatchString(name) || strings.ContainsAny(headers[name].GetStringValue(), "\x00\r\n") {
			problems = append(problems, problemAt(below("headers", name), resource.CodeInvalid, "is not a valid header", "a name may contain letters, digits and hyphens, and a value must be one line")...)
		}
	}
	return problems
}

func checkStoreHost(path, host string) resource.Problems {
	if _, err := netip.ParseAddr(host); err == nil || storeName.MatchString(host) || resource.IsSecretRef(host) {
		return nil
	}
	return problemAt(path, resource.CodeInvalid, "is neither a host name nor an IP address", "write it without scheme, port and brackets")
}

func checkSocketStore(c Config) resource.Problems {
	if c.GetFields()["tls"].GetBoolValue() && c.GetFields()["sock_type"].GetStringValue() == "udp" {
		return problemAt("tls", resource.CodeConflict, "TLS is not supported over UDP", "set sock_type to tcp")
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
		return problemAt("broker_list", resource.CodeRequired, "lists no broker", "")
	}
	for _, host := range sortedKeys(list.GetFields()) {
		problems = append(problems, checkStoreHost(below("broker_list", host), host)...)
	}
	return problems
}

// checkKafkaLogins warns of credentials that are not used. APISIX uses each for its own broker.
func checkKafkaLogins(c Config) (problems resource.Problems) {
	var first *structpb.Value
	for i, b := range c.GetFields()["brokers"].GetListValue().GetValues() {
		switch login := b.GetStructValue().GetFields()["sasl_config"]; {
		case first == nil:
			first = login
		case login != nil && !proto.Equal(login, first):
			problems = append(problems, resource.Problem{
				Path: fmt.Sprintf("brokers[%d].sasl_config", i), Code: resource.CodeUnsupported, Warning: true,
				Message: "has no effect: the first sasl_config applies to all brokers", Hint: "use the same credentials for all brokers",
			})
		}
	}
	return problems
}
