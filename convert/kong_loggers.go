package convert

import (
	"cmp"
	"math"
	"net"
	"net/url"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// logger translates the plugins that send logs to a store.
func (k *kong) logger(p *kongPlugin) (string, map[string]any) {
	c := p.config
	k.left(p.value, "the entries of "+p.name+" have APISIX's fields here, not Kong's", "use log_format to choose other fields")
	milliseconds := c.get("timeout").number(10000)
	// Kong sends each entry for itself, not in an array, unless a queue says otherwise.
	config := map[string]any{"batch_max_size": 1.0, "timeout": math.Ceil(milliseconds / 1000)}
	if verify := k.safeguard(c.get("ssl_verify")); strings.HasPrefix(c.peek("http_endpoint").text(), "https:") || (p.name == "tcp-log" && c.get("tls").is(false)) {
		config["ssl_verify"] = verify
	}
	switch p.name {
	case "file-log":
		return "file-logger", given(map[string]any{"path": c.get("path").text()})
	case "http-log":
		k.httpLog(c, config)
	case "kafka-log":
		k.kafkaLog(c, config)
	case "syslog":
		k.left(p.value, "syslog sends to UDP port 514 of the data plane's machine here, with the severity info", "have the daemon listen there, or set another host")
		return p.name, map[string]any{"host": "127.0.0.1", "port": 514.0, "sock_type": "udp", "batch_max_size": 1.0}
	case "tcp-log":
		config["timeout"], config["tls_options"] = milliseconds, c.get("tls_sni").text()
		if c.get("tls").is(false) {
			config["tls"] = true
		}
		fallthrough
	case "udp-log":
		config["host"], config["port"] = c.get("host").text(), c.get("port").number(0)
	}
	return strings.TrimSuffix(p.name, "-log") + "-logger", given(config)
}

func (k *kong) httpLog(c *value, config map[string]any) {
	config["uri"] = c.get("http_endpoint").text()
	headers := map[string]any{}
	for name := range c.get("headers").object() {
		headers[name] = cmp.Or(c.get("headers", name).text(), strings.Join(c.get("headers", name).texts(), ", "))
	}
	if len(headers) > 0 {
		config["headers"] = headers
	}
	if size := c.get("queue", "max_batch_size").number(c.get("queue_size").number(1)); size > 1 {
		config["batch_max_size"] = size
		config["buffer_duration"] = max(math.Ceil(c.get("queue", "max_coalescing_delay").number(c.get("flush_timeout").number(1))), 1)
	}
	// Tries are a second apart.
	config["max_retry_count"] = max(math.Ceil(c.get("queue", "max_retry_time").number(c.get("retry_count").number(60))), 0)
}

func (k *kong) kafkaLog(c *value, config map[string]any) {
	var brokers []any
	for _, server := range c.get("bootstrap_servers").items() {
		broker := map[string]any{"host": server.get("host").text(), "port": server.get("port").number(9092)}
		if login := c.get("authentication"); login.get("user").text() != "" {
			broker["sasl_config"] = given(map[string]any{
				"mechanism": login.get("mechanism").text(), "user": login.get("user").text(), "password": login.get("password").text(),
			})
		}
		brokers = append(brokers, broker)
	}
	config["brokers"], config["kafka_topic"] = brokers, c.get("topic").text()
	if c.get("producer_request_acks").number(1) < 0 {
		config["required_acks"] = -1.0
	}
	if c.get("security", "ssl").is(false) {
		config["tls"] = map[string]any{"verify": k.safeguard(c.get("security", "ssl_verify"))}
	}
}

// openTelemetry translates the sampler, and writes the collector of the first plugin as metadata.
func (k *kong) openTelemetry(p *kongPlugin) (string, map[string]any) {
	c := p.config
	endpoint := cmp.Or(c.get("traces_endpoint"), c.get("endpoint"))
	u, err := url.Parse(endpoint.text())
	if err != nil || u.Host == "" {
		p.refuse(p.value, "it has no valid traces_endpoint")
		return "", nil
	}
	if u.Path != "/v1/traces" {
		k.left(endpoint, "has the path /v1/traces here", "")
	}
	address := net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "80"))
	if u.Scheme == "https" {
		address = "https://" + net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "443"))
	}
	collector, attributes := map[string]any{"address": address}, c.get("resource_attributes").object()
	if headers := c.get("headers").object(); len(headers) > 0 {
		collector["request_headers"] = headers
	}
	attributes["service.name"] = cmp.Or(attributes["service.name"], any("kong"))
	written := plugins{}
	k.add(written, resource.WhereMetadata, p.name, map[string]any{"collector": collector, "resource": attributes}, p.value)
	switch metadata := written[p.name]; {
	case metadata == nil:
	case k.collector == nil:
		k.collector = metadata
		k.emit(&musterv1.Resource{Kind: &musterv1.Resource_PluginMetadata{PluginMetadata: &musterv1.PluginMetadata{Id: p.name, Metadata: metadata}}}, p.value)
	case !proto.Equal(k.collector, metadata):
		k.left(endpoint, "is skipped with its headers and attributes: a group has one collector", "")
	}
	share := map[string]any{"fraction": c.get("sampling_rate").number(0.01)}
	return p.name, map[string]any{"sampler": map[string]any{"name": "trace_id_ratio", "options": share}}
}
