package fleet

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// hop is a relay between a server and a data plane.
type hop struct {
	relay   string
	version Version // as reported with the data plane; group.relayVersions is newer
}

func (p *plane) hopMessages(g *group, now time.Time) []*musterv1.RelayHop {
	var out []*musterv1.RelayHop
	for _, h := range p.hops {
		v, ok := g.relayVersions[h.relay]
		if !ok {
			v = h.version
		}
		out = append(out, &musterv1.RelayHop{Relay: h.relay, Epoch: v.Epoch, Revision: v.Revision, Lag: g.lag(v, now)})
	}
	return out
}

func hopsOf(m *musterv1.DataPlane) []hop {
	var out []hop
	for _, h := range m.GetHops() {
		out = append(out, hop{h.GetRelay(), Version{Epoch: h.GetEpoch(), Revision: h.GetRevision()}})
	}
	return out
}

// setRelayVersion records which version a relay serves. Relays may report any names: when
// there are too many, all are removed, and the existing relays are reported again.
func (g *group) setRelayVersion(relay string, v Version) {
	if _, known := g.relayVersions[relay]; !known && len(g.relayVersions) >= servedLimit {
		clear(g.relayVersions)
	}
	g.relayVersions[relay] = v
}

// lag returns how long a version newer than v has been published; nil when there is none.
func (g *group) lag(v Version, now time.Time) *durationpb.Duration {
	at, first, ok := g.timeline.since(v)
	if !ok {
		return nil
	}
	if first && g.committedAt != nil && v.Epoch == g.current.Epoch {
		// The version may be older than this process.
		if then, known := g.committedAt(g.id, Version{Epoch: v.Epoch, Revision: v.Revision + 1}); known && then.Before(at) {
			at = then
		}
	}
	return durationpb.New(max(0, now.Sub(at)))
}
