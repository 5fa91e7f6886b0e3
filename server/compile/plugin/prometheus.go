package plugin

import (
	setmetadatav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/set_metadata/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// Prometheus is the name of the plugin whose metadata the listeners need.
const Prometheus = "prometheus"

func prometheus() Plugin {
	// APISIX's labels that the metrics here lack are accepted, since they are absent anyway.
	labels := func(more string) string {
		return `{"type": "array", "description": "Of route, service, consumer and node. APISIX's other labels are accepted, and absent anyway.",
			"items": {"type": "string", "enum": ["route", "service", "consumer", "node", "request_type", "request_llm_model", "llm_model"` + more + `]}}`
	}
	return Plugin{
		Name: Prometheus,
		Text: `Exports Prometheus metrics for requests, bytes and latency by route, service, consumer and node.

[The manual](../traffic/observability.md#metrics) lists the metrics and where to scrape them.`,
		Example: `
global_rules:
  prometheus: {}`,
		Phase:      Outermost,
		SideBySide: true,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"prefer_name": {"type": "boolean", "default": false, "description": "Has no effect: labels contain the names of routes and services, or the ids of unnamed ones."}
			}
		}`).on(`{
			"type": "object",
			"properties": {
				"disabled_labels": {"type": "object", "description": "The labels of each metric that stay empty, so that it has fewer series. A change drains connections.",
					"properties": {
						"http_status": `+labels(`, "matched_uri", "matched_host", "response_source"`)+`,
						"http_latency": `+labels("")+`,
						"bandwidth": `+labels("")+`
					}}
			}
		}`, resource.WhereMetadata),
		// It marks the requests that the listener's loggers count.
		Filters: []Filter{{Name: "prometheus", Config: &setmetadatav3.Config{Metadata: []*setmetadatav3.Metadata{{
			MetadataNamespace: wire.CountedMetadata,
			Value:             &structpb.Struct{Fields: map[string]*structpb.Value{wire.Counted: structpb.NewBoolValue(true)}},
		}}}}},
		Compile: func(out *Output, _ Config) { out.enable("prometheus", nil) },
	}
}

// DisabledLabels returns the labels that stay empty, by metric. metadata is the plugin's, which may be nil.
func (s *Plugins) DisabledLabels(metadata *structpb.Struct) map[string][]string {
	var c struct {
		Disabled map[string][]string `json:"disabled_labels"`
	}
	if metadata != nil && len(s.Faults(Prometheus, resource.WhereMetadata, metadata)) == 0 {
		s.config(Prometheus, resource.WhereMetadata, metadata).decode(&c)
	}
	return c.Disabled
}
