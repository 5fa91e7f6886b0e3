package xds

import (
	"sync/atomic"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/musterhq/muster/internal/traffic"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/xds/session"
	"github.com/musterhq/muster/wire"
)

// firstExport is how long an Envoy counts before it has reported anything: its default stats_flush_interval.
const firstExport = 5 * time.Second

// streamWatch is a stream's part in the watch of its group's traffic.
type streamWatch struct {
	// draw is the data plane's wire.Draw, or 0 if it cannot count. slow is set if its counts arrive too late to call
	// it covered. These fields are set before stream.client.
	draw        uint32
	envoy, slow bool

	renewal atomic.Uint64 // for Session.WatchTraffic
	counts  atomic.Bool   // from Session.CountsForWatch
	since   time.Time     // when WatchTraffic first saw counts; guarded by Server.mu
}

func (w *streamWatch) identify(c session.Client, node *corev3.Node) {
	w.slow = node.GetMetadata().GetFields()[wire.MetadataSlowStats].GetBoolValue()
	w.draw, w.envoy = c.View.Draw, c.View.Envoy
	if c.TrafficNotices {
		w.draw = wire.Draw(node.GetId())
	}
}

// WatchTraffic makes the data planes in the samples of the watches count requests, and no others. It returns the
// wire.Draw of those whose counts are arriving by now. Both maps are by group. It visits every stream, and those
// that connect later count from the next call.
func (s *Server) WatchTraffic(watches map[string]*musterv1.TrafficWatch) map[string][]uint32 {
	counting, now := map[string][]uint32{}, time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	for st := range s.streams {
		client, w := st.client.Load(), &st.watch
		if client == nil || w.draw == 0 {
			continue
		}
		var renewal uint64
		if watch := watches[client.Group]; traffic.InSample(watch, w.draw) {
			renewal = watch.GetRenewal()
		}
		if w.renewal.Swap(renewal) != renewal {
			st.wake()
		}
		if renewal == 0 || w.slow || !w.counts.Load() {
			w.since = time.Time{}
			continue
		}
		if w.since.IsZero() {
			w.since = now
		}
		if !w.envoy || now.Sub(w.since) >= firstExport {
			counting[client.Group] = append(counting[client.Group], w.draw)
		}
	}
	return counting
}
