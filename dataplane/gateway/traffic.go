package gateway

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"net/http"
	"slices"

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

// countForRollout counts a request for the side that routed it.
func (x *exchange) countForRollout() {
	var route string
	if x.route != nil {
		route = wire.TrafficRoute(x.route.metadata[wire.AboutRoute].GetFields()["service"].GetStringValue(), x.route.name)
	}
	h := x.w.Header()
	o := traffic.Outcome{Status: x.status, GRPCStatus: cmp.Or(h.Get("Grpc-Status"), h.Get(http.TrailerPrefix+"Grpc-Status")), Truncated: x.truncated}
	if x.status == statusClientGone && x.flags == failureFlags[errClient] { // only the log has this status
		o.Status = 0
	}
	x.gw.traffic.Count(x.gw.cfg.Group, x.table.rollout.id, x.table.rollout.candidate, route, o, x.gw.now().Sub(x.started))
}

func (g *Gateway) reportTraffic(ctx context.Context, t *musterv1.RolloutTraffic) error {
	return traffic.Report(ctx, g.client.Conn, &musterv1.ReportTrafficRequest{Node: g.cfg.NodeID, Traffic: t})
}
