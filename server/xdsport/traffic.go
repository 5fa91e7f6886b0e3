package xdsport

import (
	"cmp"
	"context"
	"slices"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	collectorv1 "go.opentelemetry.io/proto/otlp/collector/metrics/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/traffic"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// envoyFlush is a little more than the time between an Envoy's exports. They name no rollout, so those
// of a rollout's first moments may hold requests of the one before.
const envoyFlush = 6 * time.Second

// WatchTraffic begins or renews watches: the port's data planes and relays count the requests of these groups for
// wire.TrafficLease. It does nothing without Config.WatchedTraffic.
func (p *Port) WatchTraffic(watches []*musterv1.TrafficWatch) {
	if p.cfg.WatchedTraffic != nil {
		p.meter.Renew(watches...)
	}
}

// Watches reports whether a group is watched, with a data plane in the sample.
func (p *Port) Watches(group, node string) bool { return p.meter.Wants(group, node) }

// trafficService takes the traffic of a group's rollout or watch from whoever may subscribe to the group.
type trafficService struct {
	musterv1.UnimplementedTrafficServiceServer
	collectorv1.UnimplementedMetricsServiceServer
	port *Port
}

// ReportTraffic implements musterv1.TrafficServiceServer.
func (s trafficService) ReportTraffic(ctx context.Context, req *musterv1.ReportTrafficRequest) (*musterv1.ReportTrafficResponse, error) {
	t := req.GetTraffic()
	node := &corev3.Node{Id: req.GetNode(), Cluster: cmp.Or(t.GetGroup(), req.GetWatched().GetGroup())}
	if req.GetRelay() {
		node.UserAgentName = wire.RelayAgent
	}
	snap, err := s.snapshotFor(ctx, node)
	if err != nil {
		return nil, err
	}
	relay := req.GetRelay()
	if relay {
		scope, err := s.port.identities().AuthorizeRelay(ctx, req.GetNode())
		if err != nil {
			return nil, err
		}
		if scope.IsAgent() { // it has the certificate of one data plane, and so that one's side
			snap, relay = snap.For(req.GetNode()), false
		}
	}
	if w := req.GetWatched(); w != nil && snap != nil {
		switch {
		case relay:
			s.port.meter.Add(snap.Group(), w)
		case s.port.meter.Wants(snap.Group(), req.GetNode()):
			if len(w.GetDataPlanes()) > 0 { // an agent speaks only for its Envoy
				w.DataPlanes = []uint32{wire.Draw(req.GetNode())}
			}
			s.port.meter.Add(snap.Group(), w)
		}
	}
	if rollout, _ := snap.Side(); rollout == t.GetId() {
		s.add(snap, t, req.GetNode(), relay)
	}
	return &musterv1.ReportTrafficResponse{}, nil
}

// Export implements collectorv1.MetricsServiceServer, for the stats sink in an Envoy's bootstrap.
func (s trafficService) Export(ctx context.Context, req *collectorv1.ExportMetricsServiceRequest) (*collectorv1.ExportMetricsServiceResponse, error) {
	if len(req.GetResourceMetrics()) > 1 {
		return nil, status.Error(codes.InvalidArgument, "an export must be of one data plane")
	}
	for _, export := range req.GetResourceMetrics() {
		t := traffic.FromEnvoy(export)
		if len(t.GetCohort())+len(t.GetRest()) == 0 {
			continue
		}
		group, node := traffic.Sender(export)
		snap, err := s.snapshotFor(ctx, &corev3.Node{Id: node, Cluster: group})
		if err != nil {
			return nil, err
		}
		if s.port.cfg.Route().GetCutOff() { // Envoy then tries its next address
			return nil, status.Error(codes.Unavailable, "there is no route to a leader")
		}
		// An Envoy counts once for both uses, and each takes only the data planes of its own sample.
		if snap.CountsForRollout(node) && time.Since(snap.RolloutStarted()).Abs() > envoyFlush {
			s.add(snap, t, node, false)
		}
		if snap != nil && s.port.meter.Wants(snap.Group(), node) {
			s.port.meter.AddEnvoy(snap.Group(), export)
		}
	}
	return &collectorv1.ExportMetricsServiceResponse{}, nil
}

// snapshotFor authorizes a node, and returns the side of the group that it gets; nil if none is served.
func (s trafficService) snapshotFor(ctx context.Context, node *corev3.Node) (*snapshot.Snapshot, error) {
	group, err := s.port.authorizeDataPlane(ctx, node)
	if err != nil {
		return nil, err
	}
	feed, err := s.port.cfg.Groups.Subscribe(group, node, func() {})
	if err != nil {
		return nil, err
	}
	defer feed.Close()
	snap := feed.Current()
	if snap == nil {
		return nil, nil
	}
	return snap, admit(ctx, snap)
}

// add counts traffic for the snapshot's rollout, if it has one. A data plane outside the cohort cannot
// report for the cohort, and none for another step than its own.
func (s trafficService) add(snap *snapshot.Snapshot, t *musterv1.RolloutTraffic, node string, relay bool) {
	rollout, candidate := snap.Side()
	if rollout == 0 {
		return
	}
	checked := &musterv1.RolloutTraffic{Group: snap.Group(), Id: rollout, Rest: t.GetRest()}
	if candidate || relay {
		checked.Cohort = t.GetCohort()
	}
	if !relay {
		step := snap.StepOf(node)
		for _, route := range slices.Concat(checked.GetCohort(), checked.GetRest()) {
			route.Step = step
		}
	}
	s.port.cfg.Traffic(checked)
}
