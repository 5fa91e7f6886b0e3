package gateway

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"net/http"
	"slices"
	"time"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/traffic"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// rolloutSide is the rollout that a table's requests count for. Its id is 0 if they do not count.
type rolloutSide struct {
	id        uint64
	candidate bool
}

// rolloutOf returns the side of a state, if the gateway is in the sample of that side or is watched.
func (g *Gateway) rolloutOf(s *dataplane.State) rolloutSide {
	if s == nil {
		return rolloutSide{}
	}
	var id uint64
	counts := false
	for _, t := range s.Manifest().GetTypes() {
		switch t.GetTypeUrl() {
		case wire.TrafficType:
			id = t.GetCount()
			counts = counts || wire.ParseSample(t.GetDigest()).Has(id, wire.Draw(g.cfg.NodeID))
		case wire.WatchedType:
			own := binary.BigEndian.AppendUint32(nil, wire.Draw(g.cfg.NodeID))
			for draw := range slices.Chunk(t.GetDigest(), len(own)) {
				counts = counts || bytes.Equal(draw, own)
			}
		}
	}
	if !counts {
		return rolloutSide{}
	}
	return rolloutSide{id, s.Candidate()}
}

// countTraffic counts a request for a watch, and for the side of a rollout that routed it.
func (x *exchange) countTraffic() {
	var service, route string
	if x.route != nil {
		service, route = x.route.metadata[wire.AboutRoute].GetFields()["service"].GetStringValue(), x.route.name
	}
	h := x.w.Header()
	o := traffic.Outcome{Status: x.status, GRPCStatus: cmp.Or(h.Get("Grpc-Status"), h.Get(http.TrailerPrefix+"Grpc-Status")), Truncated: x.truncated}
	o.Responder = musterv1.Responder_RESPONDER_GATEWAY
	if x.reason == answeredByNode {
		o.Responder = musterv1.Responder_RESPONDER_APPLICATION
	}
	if x.status == statusClientGone && x.flags == failureFlags[errClient] { // only the log has this status
		o.Status = 0
	}
	took := x.gw.now().Sub(x.started)
	if side := x.table.rollout; side.id != 0 {
		x.gw.traffic.Count(x.gw.cfg.Group, side.id, side.candidate, wire.TrafficRoute(service, route), o, took)
	}
	x.gw.meter.Count(x.gw.cfg.Group, service, route, o, took)
}

// renewWatch is for dataplane.Config.TrafficWatched.
func (g *Gateway) renewWatch() {
	g.meter.Renew(&musterv1.TrafficWatch{Group: g.cfg.Group, Sample: 1, Renewal: uint64(time.Now().UnixNano())})
}

func (g *Gateway) reportWatched(ctx context.Context, t *musterv1.WatchedTraffic) error {
	return traffic.Report(ctx, g.client.Conn, &musterv1.ReportTrafficRequest{Node: g.cfg.NodeID, Watched: t})
}

func (g *Gateway) reportTraffic(ctx context.Context, t *musterv1.RolloutTraffic) error {
	return traffic.Report(ctx, g.client.Conn, &musterv1.ReportTrafficRequest{Node: g.cfg.NodeID, Traffic: t})
}
