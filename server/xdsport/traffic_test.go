package xdsport

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	collectorv1 "go.opentelemetry.io/proto/otlp/collector/metrics/v1"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/musterhq/muster/internal/traffic"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/server/xds"
	"github.com/musterhq/muster/wire"
)

type otherMethods = Groups

// hubGroups serves the groups of a hub.
type hubGroups struct {
	otherMethods
	hub *xds.Hub
}

func (hubGroups) Name(id string) string { return id }

func (hubGroups) Find(_ context.Context, name string, _ *corev3.Node) (string, error) {
	return name, nil
}

func (g hubGroups) Subscribe(group string, node *corev3.Node, wake func()) (xds.Feed, error) {
	return g.hub.Subscribe(group, node, wake)
}

func TestExport_ARolloutAndAWatchTakeOnlyTheirOwnSamples(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hub, watch := xds.NewHub(), &musterv1.TrafficWatch{Group: "g", Sample: 2, Renewal: 1}
		hub.Publish(snapshot.Empty("g", 1).NextStaged(wire.NewVersion(1, 1), compile.Delta{}, compile.Delta{}, &musterv1.Rollout{Id: 1, DataPlanes: 600}))
		var gates, wantGates, wantWatched uint64
		reports := make(chan *musterv1.WatchedTraffic, 1)
		p := &Port{
			cfg:   Config{Groups: hubGroups{hub: hub}, Serves: func() error { return nil }, Traffic: func(*musterv1.RolloutTraffic) { gates++ }},
			meter: traffic.NewMeter(func(_ context.Context, r *musterv1.WatchedTraffic) error { reports <- r; return nil }, slog.New(slog.DiscardHandler)),
		}
		route := &musterv1.RelayRoute{}
		p.cfg.Route = func() *musterv1.RelayRoute { return route }
		p.meter.Renew(watch)
		for i := range 60 {
			node, req := fmt.Sprint("envoy-", i), &collectorv1.ExportMetricsServiceRequest{}
			if err := protojson.Unmarshal(fmt.Appendf(nil, `{"resourceMetrics": [{"resource": {"attributes": [
				{"key": %q, "value": {"stringValue": "g"}}, {"key": %q, "value": {"stringValue": %q}}]}, "scopeMetrics": [{"metrics": [
				{"name": "muster_rollout.rest", "histogram": {"aggregationTemporality": 1, "dataPoints": [{"bucketCounts": [1], "explicitBounds": [1]}]}}]}]}]}`,
				wire.MetadataGroup, wire.TrafficNode, node), req); err != nil {
				t.Fatal(err)
			}
			for _, route.CutOff = range []bool{true, false} { // what is refused is not counted
				if _, err := (trafficService{port: p}).Export(peer.NewContext(t.Context(), &peer.Peer{}), req); (err != nil) != route.GetCutOff() {
					t.Fatalf("with the route %v: %v", route, err)
				}
			}
			if wire.SampleOf(600).Has(1, wire.Draw(node)) {
				wantGates++
			}
			if traffic.InSample(watch, wire.Draw(node)) {
				wantWatched++
			}
		}
		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		running.Go(func() { p.meter.Run(t.Context(), nil) })
		if watched := (<-reports).GetRoutes()[0].GetLatency()[0]; gates != wantGates || watched != wantWatched {
			t.Errorf("the gates got %d exports, want %d; the watch got %d, want %d", gates, wantGates, watched, wantWatched)
		}
	})
}
