package plugin

import (
	setmetadatav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/set_metadata/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/wire"
)

func prometheus() Plugin {
	return Plugin{
		Name: "prometheus",
		Text: `Exports Prometheus metrics for requests, bytes and latency by route, service, consumer and node.

[The manual](../traffic/observability.md#metrics) lists the metrics and where to scrape them.`,
		Example: `
global_rules:
  prometheus: {}`,
		Phase: Outermost,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"prefer_name": {"type": "boolean", "default": false, "description": "Has no effect: labels contain the names of routes and services, or the ids of unnamed ones."}
			}
		}`),
		// It marks the requests that the listener's loggers count.
		Filters: []Filter{{Name: "prometheus", Config: &setmetadatav3.Config{Metadata: []*setmetadatav3.Metadata{{
			MetadataNamespace: wire.CountedMetadata,
			Value:             &structpb.Struct{Fields: map[string]*structpb.Value{wire.Counted: structpb.NewBoolValue(true)}},
		}}}}},
		Compile: func(out *Output, _ Config) { out.enable("prometheus", nil) },
	}
}
