package fleet

import (
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/xds"
)

const (
	// turnedAwayLimit bounds the refused data planes that one server or relay remembers, for
	// turnedAwayTTL after the last attempt.
	turnedAwayLimit = 100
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
// data plane.
func (r *Registry) TurnedAway(logger *slog.Logger) func(*xds.Stream, error) {
	return func(s *xds.Stream, err error) {
		now := timestamppb.New(r.cfg.Now())
		t := &musterv1.TurnedAway{
			Id: xds.Printable(s.Node, textLimit), Group: xds.Printable(s.Group, textLimit), UserAgent: s.UserAgent, Address: s.Address,
			Reason: xds.Printable(status.Convert(err).Message(), 2*textLimit), Server: r.cfg.Server, FirstAt: now,
		}
		if host, _, err := net.SplitHostPort(s.Address); err == nil {
			t.Address = host
		}
		if !r.turnedAway.add(t, now) {
			logger.Warn("data plane refused", "node", t.GetId(), "group", t.GetGroup(), "address", t.GetAddress(), "reason", t.GetReason())
		}
	}
}

// add counts an attempt and reports whether it is a repeated one.
func (a *turnedAway) add(t *musterv1.TurnedAway, now *timestamppb.Timestamp) (again bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.expire(now.AsTime())
	i := slices.IndexFunc(a.here, func(o *musterv1.TurnedAway) bool {
		return o.GetId() == t.GetId() && o.GetGroup() == t.GetGroup() && o.GetAddress() == t.GetAddress() && o.GetReason() == t.GetReason()
	})
	if i >= 0 {
		// Replace the old message, which others may be reading.
		t.FirstAt, t.Times = a.here[i].GetFirstAt(), a.here[i].GetTimes()
		a.here = slices.Delete(a.here, i, i+1)
	} else if len(a.here) == turnedAwayLimit {
		a.here = slices.Delete(a.here, 0, 1)
	}
	t.Times++
	t.LastAt = now
	a.here = append(a.here, t)
	return i >= 0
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
	reported = slices.DeleteFunc(slices.Clone(reported), isResync)
	reported = reported[:min(len(reported), turnedAwayReportLimit)]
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

// TurnedAwayAnywhere returns the data planes that any server or relay refused lately and that
// have not connected since, the last attempt first.
func (r *Registry) TurnedAwayAnywhere() []*musterv1.TurnedAway {
	all := slices.DeleteFunc(r.turnedAway.list(r.cfg.Now(), true), func(t *musterv1.TurnedAway) bool {
		g := r.find(t.GetGroup())
		if g == nil {
			return false
		}
		g.mu.Lock()
		defer g.mu.Unlock()
		p := g.find(t.GetId())
		return p != nil && p.connected.After(t.GetLastAt().AsTime())
	})
	slices.SortStableFunc(all, func(a, b *musterv1.TurnedAway) int { return b.GetLastAt().AsTime().Compare(a.GetLastAt().AsTime()) })
	return all
}
