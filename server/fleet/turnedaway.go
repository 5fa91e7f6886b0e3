package fleet

import (
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/xds"
)

const (
	// turnedAwayLimit bounds the refused data planes that one server or relay remembers, for
	// turnedAwayTTL after the last attempt. Those that proved their identity have a limit of their
	// own, so that strangers cannot displace them.
	turnedAwayLimit = 100
	verifiedLimit   = 900
	// turnedAwayReportLimit bounds those in one report, with the relays below.
	turnedAwayReportLimit = 1000
	turnedAwayTTL         = time.Hour
	// textLimit bounds each text that comes from a data plane, in bytes.
	textLimit = 256
)

// turnedAway holds the data planes that were refused a stream.
type turnedAway struct {
	mu       sync.Mutex
	here     []*musterv1.TurnedAway // by the time of the last attempt
	reported map[source][]*musterv1.TurnedAway
}

// TurnedAway returns a callback for xds.Config.TurnedAway. It logs the first refusal of each
// data plane. Set the stream's Certificate only if it is verified and has the stream's group and node.
func (r *Registry) TurnedAway(logger *slog.Logger) func(*xds.Stream, error) {
	return func(s *xds.Stream, err error) {
		now := timestamppb.New(r.cfg.Now())
		t := &musterv1.TurnedAway{
			Id: xds.Printable(s.Node, textLimit), Group: xds.Printable(s.Group, textLimit), UserAgent: s.UserAgent, Address: s.Address,
			Reason: xds.Printable(status.Convert(err).Message(), 2*textLimit), Server: r.cfg.Server, FirstAt: now,
			Certificate: Presented(s.Certificate, now.AsTime()), Relay: s.Relay && s.Certificate != nil,
		}
		if host, _, err := net.SplitHostPort(s.Address); err == nil {
			t.Address = host
		}
		if !r.turnedAway.add(t, now) {
			logger.Warn("data plane refused", "node", t.GetId(), "group", t.GetGroup(), "address", t.GetAddress(), "reason", t.GetReason())
		}
	}
}

// refusedClient is equal for the attempts of one client. The reason is no part of it, as it may
// hold a time or a port.
type refusedClient struct {
	holderKey
	verified bool
	address  string // only of a client that has not proved its identity
}

func clientOf(t *musterv1.TurnedAway) refusedClient {
	c := refusedClient{holderKey: holderKey{t.GetRelay(), t.GetGroup(), t.GetId()}, verified: t.GetCertificate() != nil}
	if !c.verified {
		c.address = t.GetAddress()
	}
	return c
}

// acceptedRefusals returns the refusals that a relay may report. One that is limited to some groups
// cannot vouch for the identities of others.
func acceptedRefusals(via *musterv1.RelayState, reported []*musterv1.TurnedAway, allowed func(group, node string) bool) []*musterv1.TurnedAway {
	for _, t := range reported {
		if t.Certificate = wellFormed(t.GetCertificate()); via.GetScope() != "" && !allowed(t.GetGroup(), t.GetId()) {
			t.Certificate = nil
		}
	}
	return reported
}

// add counts an attempt and reports whether it is a repeated one.
func (a *turnedAway) add(t *musterv1.TurnedAway, now *timestamppb.Timestamp) (again bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.expire(now.AsTime())
	i := slices.IndexFunc(a.here, func(o *musterv1.TurnedAway) bool { return clientOf(o) == clientOf(t) })
	if i >= 0 {
		// Replace the old message, which others may be reading.
		t.FirstAt, t.Times = a.here[i].GetFirstAt(), a.here[i].GetTimes()
		a.here = slices.Delete(a.here, i, i+1)
	} else {
		a.makeRoom(t.GetCertificate() != nil)
	}
	t.Times++
	t.LastAt = now
	a.here = append(a.here, t)
	return i >= 0
}

// makeRoom removes the oldest of the verified or unverified clients if they are at their limit.
func (a *turnedAway) makeRoom(verified bool) {
	room := turnedAwayLimit
	if verified {
		room = verifiedLimit
	}
	for i, t := range slices.Backward(a.here) {
		if verified != (t.GetCertificate() != nil) {
			continue
		}
		if room--; room == 0 {
			a.here = slices.Delete(a.here, i, i+1)
			return
		}
	}
}

func (a *turnedAway) expire(now time.Time) {
	a.here = slices.DeleteFunc(a.here, func(t *musterv1.TurnedAway) bool { return now.Sub(t.GetLastAt().AsTime()) > turnedAwayTTL })
}

// source is a server or relay that reports refused data planes.
type source struct {
	relay bool
	id    string
}

// replace replaces the report of a source.
func (a *turnedAway) replace(from source, reported []*musterv1.TurnedAway) {
	reported = slices.Clone(reported[:min(len(reported), turnedAwayReportLimit)])
	for _, t := range reported {
		t.Id, t.Group = xds.Printable(t.GetId(), textLimit), xds.Printable(t.GetGroup(), textLimit)
		t.UserAgent, t.Address = xds.Printable(t.GetUserAgent(), textLimit), xds.Printable(t.GetAddress(), textLimit)
		t.Reason = xds.Printable(t.GetReason(), 2*textLimit)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(reported) == 0 {
		delete(a.reported, from)
		return
	}
	if a.reported == nil {
		a.reported = map[source][]*musterv1.TurnedAway{}
	}
	a.reported[from] = reported
}

// list returns the refused data planes of this server and its relays, with everywhere also
// those of the other servers.
func (a *turnedAway) list(now time.Time, everywhere bool) []*musterv1.TurnedAway {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.expire(now)
	out := slices.Clone(a.here)
	for from, reported := range a.reported {
		if from.relay || everywhere {
			out = append(out, reported...)
		}
	}
	return out
}

// TurnedAwayHere returns the data planes that this server or relay, and the relays below it,
// refused lately.
func (r *Registry) TurnedAwayHere() []*musterv1.TurnedAway {
	all := r.turnedAway.list(r.cfg.Now(), false)
	return all[:min(len(all), turnedAwayReportLimit)]
}

// MergePeerTurnedAway replaces the refused data planes that another server reported.
func (r *Registry) MergePeerTurnedAway(server string, reported []*musterv1.TurnedAway) {
	r.turnedAway.replace(source{id: server}, reported)
}

// TurnedAwayAnywhere returns the data planes and relays that any server or relay refused lately and
// that have not connected since: each once, with its last attempt, the newest first.
func (r *Registry) TurnedAwayAnywhere() []*musterv1.TurnedAway {
	all := r.turnedAway.list(r.cfg.Now(), true)
	if len(all) == 0 {
		return nil
	}
	relayConnected := map[planeKey]time.Time{}
	for _, s := range slices.Backward(r.relayReports(true)) {
		relayConnected[planeKey{s.GetScope(), s.GetId()}] = s.GetConnectedAt().AsTime()
		for _, v := range s.GetGroups() {
			relayConnected[planeKey{v.GetGroup(), s.GetId()}] = s.GetConnectedAt().AsTime()
		}
	}
	slices.SortStableFunc(all, func(a, b *musterv1.TurnedAway) int { return b.GetLastAt().AsTime().Compare(a.GetLastAt().AsTime()) })
	var out []*musterv1.TurnedAway
	newest := map[refusedClient]*musterv1.TurnedAway{}
	for _, t := range all {
		last := t.GetLastAt().AsTime()
		switch n := newest[clientOf(t)]; {
		case relayConnected[planeKey{t.GetGroup(), t.GetId()}].After(last), !t.GetRelay() && r.connectedAt(t.GetGroup(), t.GetId()).After(last):
		case n == nil:
			n = proto.CloneOf(t)
			newest[clientOf(t)], out = n, append(out, n)
		default:
			n.Times += t.GetTimes()
			if t.GetFirstAt().AsTime().Before(n.GetFirstAt().AsTime()) {
				n.FirstAt = t.GetFirstAt()
			}
		}
	}
	return out
}

// connectedAt returns when a data plane last connected; zero if it is not known.
func (r *Registry) connectedAt(groupID, id string) time.Time {
	g := r.find(groupID)
	if g == nil {
		return time.Time{}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if p := g.find(id); p != nil {
		return p.connected
	}
	return time.Time{}
}
