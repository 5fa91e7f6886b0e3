package plugin

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	tracingv3 "github.com/envoyproxy/go-control-plane/envoy/type/tracing/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// OpenTelemetry is the name of the plugin, and that of the parts that say what listeners trace
// for it.
const OpenTelemetry = "opentelemetry"

func openTelemetry() Plugin {
	const fraction = `"fraction": {"type": "number", "default": 0, "description": "The fraction of requests to sample, from 0 to 1, for trace_id_ratio."}`
	return Plugin{
		Name: OpenTelemetry,
		Text: "Sends a span for all or a sample of requests to an OpenTelemetry collector.\n\n" +
			"`plugin_metadata` configures the collector: without it nothing is traced. [The manual](../traffic/observability.md#traces) describes\n" +
			"the spans.\n\n" +
			"Adding the first use in a group or removing the last drains the connections of all data planes, and so does\n" +
			"changing the metadata or the plugin in a global rule. Adding more routes does not.",
		Example: `
plugin_metadata:
  opentelemetry:
    collector: {address: "collector.internal:4318"}
    resource: {service.name: edge}
global_rules:
  opentelemetry: {sampler: {name: trace_id_ratio, options: {fraction: 0.1}}}`,
		Position: rewriteAt(10),
		Phase:    Outermost,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"sampler": {"type": "object", "description": "Which requests are traced.", "properties": {
					"name": {"type": "string", "enum": ["always_on", "always_off", "trace_id_ratio", "parent_base"], "default": "always_off",
						"description": "With parent_base the client's traceparent header decides, or root if there is none."},
					"options": {"type": "object", "properties": {
						`+fraction+`,
						"root": {"type": "object", "properties": {
							"name": {"type": "string", "enum": ["always_on", "always_off", "trace_id_ratio"], "default": "always_off", "description": "For requests without traceparent."},
							"options": {"type": "object", "properties": {`+fraction+`}}
						}}
					}}
				}},
				"additional_attributes": {"type": "array", "items": {"type": "string", "minLength": 1}, "description": "[Variables](variables.md), without a $, to add as span attributes."},
				"additional_header_prefix_attributes": {"type": "array", "items": {"type": "string", "minLength": 1}, "description": "Headers to add as span attributes, each by its full name."}
			}
		}`).on(`{
			"type": "object",
			"properties": {
				"collector": {"type": "object", "properties": {
					"address": {"type": "string", "default": "`+defaultCollector+`", "description": "The collector's OTLP/HTTP address: HOST:PORT, optionally prefixed with https://."},
					`+trustFields("the collector's")+`,
					"request_timeout": {"type": "integer", "minimum": 1, "default": 3, "description": "Timeout in seconds."},
					"request_headers": {"type": "object", "additionalProperties": {"type": "string"}, "x-secret": true, "description": "Headers for the collector, such as Authorization."}
				}},
				"resource": {"type": "object", "additionalProperties": {}, "description": "Attributes of all spans. `+"`service.name`"+` defaults to APISIX."},
				"trace_id_source": {"type": "string", "enum": ["random", "x-request-id"], "default": "random", "description": "Has no effect: ids are random."},
				"batch_span_processor": {"type": "object", "additionalProperties": {}, "description": "Has no effect."},
				"set_ngx_var": {"type": "boolean", "default": false, "description": "Has no effect."}
			}
		}`, resource.WhereMetadata),
		Check:    checkOpenTelemetry,
		CheckNew: warnOpenTelemetry,
		Compile:  compileOpenTelemetry,
	}
}

const defaultCollector = "127.0.0.1:4318"

// sampler is a `sampler` or the `root` in its options.
type sampler struct {
	Name    string `json:"name"`
	Options struct {
		Fraction float64  `json:"fraction"`
		Root     *sampler `json:"root"`
	} `json:"options"`
}

// below is the text below which a request's random one is when it is traced.
func (s *sampler) below() string {
	const all = "g" // above every hexadecimal digit
	switch {
	case s == nil:
		return ""
	case s.Name == "always_on", s.Name == "trace_id_ratio" && s.Options.Fraction >= 1:
		return all
	case s.Name == "trace_id_ratio" && s.Options.Fraction > 0:
		return fmt.Sprintf("%08x", uint32(s.Options.Fraction*(1<<32)))
	}
	return ""
}

// metadata is what the sampler is to data planes.
func (s *sampler) metadata() map[string]*structpb.Value {
	if s.Name == "parent_base" {
		return map[string]*structpb.Value{wire.TraceBelow: structpb.NewStringValue(s.Options.Root.below()), wire.TraceParent: structpb.NewBoolValue(true)}
	}
	return map[string]*structpb.Value{wire.TraceBelow: structpb.NewStringValue(s.below())}
}

type tracesConfig struct {
	Sampler   sampler  `json:"sampler"`
	Variables []string `json:"additional_attributes"`
	Headers   []string `json:"additional_header_prefix_attributes"`
}

// attributes translates those that muster has.
func (c *tracesConfig) attributes() []*tracingv3.CustomTag {
	var tags []*tracingv3.CustomTag
	for _, variable := range c.Variables {
		if format, known := logVariable(variable); known {
			tags = append(tags, Attribute(strings.TrimPrefix(variable, catalog.Exact("")), format))
		}
	}
	for _, header := range c.Headers {
		if plainName.MatchString(header) {
			tags = append(tags, Attribute(header, "%REQ("+header+")%"))
		}
	}
	return tags
}

// Attribute is an attribute of spans.
func Attribute(name, format string) *tracingv3.CustomTag {
	return &tracingv3.CustomTag{Tag: name, Type: &tracingv3.CustomTag_Value{Value: format}}
}

func checkOpenTelemetry(config Config) resource.Problems {
	if config.where != resource.WhereMetadata {
		return nil
	}
	var problems resource.Problems
	c := readCollector(config)
	if c.URL == nil {
		problems = problemAt("collector.address", resource.CodeInvalid, "is not the address of a server", "for example collector.internal:4318")
	}
	for _, name := range sortedKeys(c.Headers) {
		if !plainName.MatchString(name) || strings.ContainsAny(c.Headers[name], "%\r\n") {
			problems = append(problems, resource.Problem{
				Path: below("collector.request_headers", name), Code: resource.CodeUnsupported, Message: "Envoy cannot send this header reliably",
				Hint: "a name may contain letters, digits, - and _, and a value must not contain % or a line break",
			})
		}
	}
	return problems
}

// warnOpenTelemetry finds what APISIX honours and muster does not. It costs attributes, not
// requests.
func warnOpenTelemetry(config Config) resource.Problems {
	var problems resource.Problems
	warn := func(path, message, hint string) {
		problems = append(problems, resource.Problem{Path: path, Code: resource.CodeUnsupported, Message: message, Hint: hint, Warning: true})
	}
	if config.where == resource.WhereMetadata {
		if config.GetFields()["trace_id_source"].GetStringValue() == "x-request-id" {
			warn("trace_id_source", "has no effect: trace ids are random", "spans have the header X-Request-Id as guid:x-request-id")
		}
		if config.GetFields()["set_ngx_var"].GetBoolValue() {
			warn("set_ngx_var", "has no effect: logs have no trace variables", "remove it")
		}
		return problems
	}
	var c tracesConfig
	config.decode(&c)
	for i, variable := range c.Variables {
		if _, known := logVariable(variable); !known {
			p := unknownVariable("", variable)
			warn("additional_attributes["+strconv.Itoa(i)+"]", "has no effect: "+p.Message, p.Hint)
		}
	}
	for i, header := range c.Headers {
		if !plainName.MatchString(header) {
			warn("additional_header_prefix_attributes["+strconv.Itoa(i)+"]", "has no effect: Envoy matches headers by their full names", "list each header")
		}
	}
	return problems
}

func compileOpenTelemetry(out *Output, config Config) {
	var c tracesConfig
	config.decode(&c)
	if out.global() {
		text, _ := json.Marshal(c) // a checked configuration always has a form
		out.add(Part{Plugin: OpenTelemetry, Name: OpenTelemetry, Unique: "all", Config: text})
		return
	}
	out.add(Part{Plugin: OpenTelemetry, Name: OpenTelemetry, Unique: "some"})
	out.note(wire.TraceMetadata, c.Sampler.metadata())
	out.note(wire.LogMetadata, nil) // has the ids of route and service
	out.Attributes = c.attributes()
}

// TracedByAll reads what the plugin in a global rule added for the listeners: how requests of
// routes without the plugin are sampled, and attributes of all spans. Both are nil for what routes
// and services added.
func TracedByAll(part []byte) (*structpb.Struct, []*tracingv3.CustomTag) {
	var c tracesConfig
	if json.Unmarshal(part, &c) != nil {
		return nil, nil
	}
	return &structpb.Struct{Fields: c.Sampler.metadata()}, c.attributes()
}

// TraceCollector is where spans go.
type TraceCollector struct {
	URL     *url.URL
	Trust   Trust
	Timeout time.Duration
	Headers map[string]string
	// Service is the `service.name` of all spans, Resource their other attributes.
	Service  string
	Resource map[string]string
}

// TraceCollector reads the metadata of the plugin, and returns nil if there is none.
func (s *Plugins) TraceCollector(metadata *structpb.Struct) *TraceCollector {
	if metadata == nil || len(s.Faults(OpenTelemetry, resource.WhereMetadata, metadata)) > 0 {
		return nil
	}
	return readCollector(s.config(OpenTelemetry, resource.WhereMetadata, metadata))
}

// readCollector leaves the URL out if it is none.
func readCollector(config Config) *TraceCollector {
	var c struct {
		Collector struct {
			Address string            `json:"address"`
			Timeout int               `json:"request_timeout"`
			Headers map[string]string `json:"request_headers"`
		} `json:"collector"`
		Resource map[string]any `json:"resource"`
	}
	config.decode(&c)
	out := &TraceCollector{
		Timeout: time.Duration(cmp.Or(c.Collector.Timeout, 3)) * time.Second, Headers: c.Collector.Headers,
		Trust:   trustOf(config.GetFields()["collector"].GetStructValue()),
		Service: "APISIX", Resource: map[string]string{},
	}
	address := cmp.Or(c.Collector.Address, defaultCollector)
	if !strings.Contains(address, "://") {
		address = "http://" + address
	}
	if out.URL = parseURL(address); out.URL != nil {
		out.URL = out.URL.JoinPath("v1/traces")
	}
	for name, value := range c.Resource {
		out.Resource[name] = fmt.Sprint(value)
	}
	if service := out.Resource["service.name"]; service != "" {
		out.Service = service
	}
	delete(out.Resource, "service.name")
	return out
}
