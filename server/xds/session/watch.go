package session

import (
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// watch is what the client was told of a watch of its group's traffic.
type watch struct {
	renewal uint64 // 0 while it is not to count
	ever    bool
}

// deltaResponseTypeURL is the number of DeltaDiscoveryResponse.type_url.
const deltaResponseTypeURL protowire.Number = 4

// WatchTraffic tells the session the newest renewal of a watch that its client is to count for, or 0. Call Update next.
func (s *Session) WatchTraffic(renewal uint64) {
	if renewal == s.watch.renewal {
		return
	}
	s.watch = watch{renewal: renewal, ever: true}
	switch {
	case renewal == 0: // a notice expires by itself
		s.client.View.Watch = 0
	case s.client.TrafficNotices:
		notice := protowire.AppendString(protowire.AppendTag(nil, deltaResponseTypeURL, protowire.BytesType), wire.TrafficNoticeType)
		s.report(Effect{Frame: &snapshot.Frame{Bytes: notice}, Sent: Sent{TypeURL: wire.TrafficNoticeType}, ForWatch: true})
	default:
		s.client.View.Watch = s.client.View.Watch%2 + 1
	}
}

// CountsForWatch reports whether the client counts requests for a watch: it was sent a notice, or has accepted the
// runtime layer.
func (s *Session) CountsForWatch() bool {
	if s.watch.renewal == 0 || s.client.TrafficNotices {
		return s.watch.renewal != 0
	}
	t := s.find(wire.RuntimeType)
	return t != nil && t.sub.has(wire.TrafficLayer) && t.quarantine[wire.TrafficLayer] == nil && t.acked.set.CountsRequests()
}

// onlyForWatch reports whether a type's push changes runtime layers although the snapshot is the same. The status of
// data planes ignores it: each event there is reported upstream, and saved.
func (s *Session) onlyForWatch(t *typeState) bool {
	return s.watch.ever && t.typeURL == wire.RuntimeType && t.push.snapshot == t.acked.snapshot && len(t.quarantine) == 0
}
