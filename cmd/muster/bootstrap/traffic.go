package bootstrap

import (
	"errors"
	"fmt"
	"time"

	xdscorev3 "github.com/cncf/xds/go/xds/core/v3"
	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	bootstrapv3 "github.com/envoyproxy/go-control-plane/envoy/config/bootstrap/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	metricsv3 "github.com/envoyproxy/go-control-plane/envoy/config/metrics/v3"
	inputsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/common_inputs/stats/v3"
	sinkv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/stat_sinks/open_telemetry/v3"
	detectorsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/tracers/opentelemetry/resource_detectors/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/wire"
)

// layerTimeout bounds the wait for the runtime layer at the start, which delays everything else. Envoy applies a
// layer that comes later.
const layerTimeout = 500 * time.Millisecond

const (
	// exportRetries is enough to reach the one that is left of five servers.
	exportRetries = 4
	// trafficCluster is for exports, and exportPause is how long it avoids a server that has failed.
	trafficCluster, exportPause = "muster_traffic", 5 * time.Minute
)

// exportCluster returns the name of the cluster for exports, and adds one if there may be several servers. Exports go to
// each in turn, so one that is down must be ejected. The xDS stream must not avoid a server that is back.
func exportCluster(b *bootstrapv3.Bootstrap) string {
	for _, c := range b.GetStaticResources().GetClusters() {
		if all := c.GetLoadAssignment().GetEndpoints(); c.GetName() != xdsCluster || len(c.GetHealthChecks()) > 0 ||
			(c.GetType() == clusterv3.Cluster_STATIC && len(all[0].GetLbEndpoints()) == 1) {
			continue
		}
		c = proto.CloneOf(c)
		c.Name, c.LoadAssignment.ClusterName = trafficCluster, trafficCluster
		c.OutlierDetection = &clusterv3.OutlierDetection{
			Consecutive_5Xx: wrapperspb.UInt32(1), BaseEjectionTime: durationpb.New(exportPause), MaxEjectionPercent: wrapperspb.UInt32(100),
		}
		b.StaticResources.Clusters = append(b.StaticResources.Clusters, c)
		return trafficCluster
	}
	return xdsCluster
}

// reportTraffic adds what rollouts and watches need: a runtime layer that switches the counting of requests, and a
// sink that sends these counts, and no other statistics, to the xDS port. Envoy's default buckets include
// wire.TrafficBounds.
func (e Envoy) reportTraffic(b *bootstrapv3.Bootstrap) error {
	var failed error
	pack := func(m proto.Message) *anypb.Any {
		packed, err := anypb.New(m)
		failed = errors.Join(failed, err)
		return packed
	}
	counts := &xdsmatcherv3.Matcher_MatcherList_Predicate{MatchType: &xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate_{
		SinglePredicate: &xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate{
			Input: &xdscorev3.TypedExtensionConfig{Name: "name", TypedConfig: pack(&inputsv3.StatFullNameMatchInput{})},
			Matcher: &xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate_ValueMatch{
				ValueMatch: &xdsmatcherv3.StringMatcher{MatchPattern: &xdsmatcherv3.StringMatcher_Prefix{Prefix: wire.TrafficPrefix + "."}},
			},
		},
	}}
	dropOthers := &xdsmatcherv3.Matcher_MatcherList_FieldMatcher{
		Predicate: &xdsmatcherv3.Matcher_MatcherList_Predicate{MatchType: &xdsmatcherv3.Matcher_MatcherList_Predicate_NotMatcher{NotMatcher: counts}},
		OnMatch: &xdsmatcherv3.Matcher_OnMatch{OnMatch: &xdsmatcherv3.Matcher_OnMatch_Action{
			Action: &xdscorev3.TypedExtensionConfig{Name: "drop", TypedConfig: pack(&sinkv3.SinkConfig_DropAction{})},
		}},
	}
	sink := pack(&sinkv3.SinkConfig{
		ProtocolSpecifier: &sinkv3.SinkConfig_GrpcService{GrpcService: &corev3.GrpcService{
			TargetSpecifier: &corev3.GrpcService_EnvoyGrpc_{EnvoyGrpc: &corev3.GrpcService_EnvoyGrpc{ClusterName: exportCluster(b)}},
			// These failures count nothing twice. Envoy repeats only exports of up to 64 KiB.
			RetryPolicy: &corev3.RetryPolicy{RetryOn: "connect-failure,refused-stream,unavailable", NumRetries: wrapperspb.UInt32(exportRetries)},
		}},
		ResourceDetectors: []*corev3.TypedExtensionConfig{{
			Name: "envoy.tracers.opentelemetry.resource_detectors.static_config",
			TypedConfig: pack(&detectorsv3.StaticConfigResourceDetectorConfig{
				Attributes: map[string]string{wire.MetadataGroup: e.Group, wire.TrafficNode: e.NodeID},
			}),
		}},
		ReportHistogramsAsDeltas: true,
		CustomMetricConversions: &xdsmatcherv3.Matcher{MatcherType: &xdsmatcherv3.Matcher_MatcherList_{
			MatcherList: &xdsmatcherv3.Matcher_MatcherList{Matchers: []*xdsmatcherv3.Matcher_MatcherList_FieldMatcher{dropOthers}},
		}},
	})
	if failed != nil {
		return fmt.Errorf("envoy bootstrap: %w", failed)
	}
	b.StatsSinks = append(b.StatsSinks, &metricsv3.StatsSink{
		Name: "envoy.stat_sinks.open_telemetry", ConfigType: &metricsv3.StatsSink_TypedConfig{TypedConfig: sink},
	})
	// At each flush the sink looks at every statistic, and most of those of a cluster are about its traffic.
	b.DeferredStatOptions = &bootstrapv3.Bootstrap_DeferredStatOptions{EnableDeferredCreationStats: true}
	source := proto.CloneOf(b.GetDynamicResources().GetCdsConfig())
	source.InitialFetchTimeout = durationpb.New(layerTimeout)
	b.LayeredRuntime.Layers = append(b.LayeredRuntime.Layers, &bootstrapv3.RuntimeLayer{
		Name:           wire.TrafficLayer,
		LayerSpecifier: &bootstrapv3.RuntimeLayer_RtdsLayer_{RtdsLayer: &bootstrapv3.RuntimeLayer_RtdsLayer{Name: wire.TrafficLayer, RtdsConfig: source}},
	})
	b.Node.Metadata.Fields[wire.MetadataTraffic] = structpb.NewBoolValue(true)
	return nil
}
