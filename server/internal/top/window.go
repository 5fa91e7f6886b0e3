package top

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/traffic/counts"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

const defaultRows = 20

// cell is the requests of a service, a route or the group in some time.
type cell struct {
	counts.Tally
	shared uint64
}

func (c *cell) add(other *cell) {
	c.Add(&other.Tally)
	c.shared += other.shared
}

// figures describes a cell, which may be nil.
func (c *cell) figures(over time.Duration) *musterv1.TrafficFigures {
	if c == nil {
		return &musterv1.TrafficFigures{}
	}
	round := func(x float64) float64 { return math.Round(x*1000) / 1000 }
	return &musterv1.TrafficFigures{
		Requests: c.Requests(), RequestsPerSecond: round(float64(c.Requests()) / over.Seconds()), Errors: c.Errors, ClientErrors: c.ClientErrors,
		P50Ms: round(c.Percentile(0.5)), P90Ms: round(c.Percentile(0.9)), P99Ms: round(c.Percentile(0.99)), SharedRequests: c.shared,
	}
}

// detailedFigures is figures with the causes of the errors.
func (c *cell) detailedFigures(over time.Duration) *musterv1.TrafficFigures {
	f := c.figures(over)
	if c != nil {
		f.ErrorCounts, f.ClientErrorCounts = c.ErrorCauses.Report(), c.ClientErrorCauses.Report()
	}
	return f
}

// cells are by service or route. The zero key is the group.
type cells map[resource.Key]*cell

func (cs cells) add(key resource.Key, c *cell) {
	if cs[key] == nil {
		cs[key] = &cell{}
	}
	cs[key].add(c)
}

// interval is the traffic of some seconds.
type interval struct {
	from, to          time.Time
	covered           int
	partial           bool
	cells             cells
	unrouted, omitted uint64
}

// attribute fills the interval. It keeps the busiest services and routes, at most limit.
func (in *interval) attribute(sums *counts.Sums, ownersOf func(counts.Name) owners, limit int) {
	all, total := cells{}, &cell{}
	total.Add(&sums.Omitted)
	for name, t := range sums.Routes {
		total.Add(t)
		o := ownersOf(name)
		if len(o.routes) == 0 {
			in.unrouted += t.Requests()
		}
		for _, keys := range [][]resource.Key{o.routes, o.services} {
			c := &cell{Tally: *t}
			if len(keys) > 1 {
				c.shared = t.Requests()
			}
			for _, key := range keys {
				all.add(key, c)
			}
		}
	}
	in.cells, in.omitted = all, sums.Omitted.Requests()
	if len(all) > limit {
		keys := all.sorted(slices.Collect(maps.Keys(all)), musterv1.TrafficOrder_TRAFFIC_ORDER_REQUESTS)
		in.cells = make(cells, limit+1)
		for _, key := range keys[:limit] {
			in.cells[key] = all[key]
		}
		for name, t := range sums.Routes {
			dropped := func(key resource.Key) bool { return in.cells[key] == nil }
			if o := ownersOf(name); slices.ContainsFunc(o.routes, dropped) || slices.ContainsFunc(o.services, dropped) {
				in.omitted += t.Requests()
			}
		}
	}
	in.cells[resource.Key{}] = total
}

// sorted returns keys that have cells in an order, highest first.
func (cs cells) sorted(keys []resource.Key, order musterv1.TrafficOrder) []resource.Key {
	type scored struct {
		key      resource.Key
		score    float64
		requests uint64
	}
	all := make([]scored, len(keys))
	for i, key := range keys {
		all[i] = scored{key: key, requests: cs[key].Requests()}
		switch order {
		case musterv1.TrafficOrder_TRAFFIC_ORDER_ERRORS:
			all[i].score = float64(cs[key].Errors)
		case musterv1.TrafficOrder_TRAFFIC_ORDER_LATENCY:
			all[i].score = cs[key].Percentile(0.9)
		default:
		}
	}
	slices.SortFunc(all, func(a, b scored) int {
		return cmp.Or(cmp.Compare(b.score, a.score), cmp.Compare(b.requests, a.requests), byKey(a.key, b.key))
	})
	out := make([]resource.Key, len(all))
	for i := range all {
		out[i] = all[i].key
	}
	return out
}

// window is the last intervals, with all that responses need ready. It is immutable.
type window struct {
	intervals []*interval
	sums      cells
	ranked    map[ranking][]resource.Key
}

type ranking struct {
	kind  musterv1.Kind
	order musterv1.TrafficOrder
}

// with returns the window after an interval.
func (w *window) with(newest *interval) *window {
	kept := w.intervals[max(0, len(w.intervals)+1-maxIntervals):]
	next := &window{intervals: append(slices.Clone(kept), newest), sums: cells{}, ranked: map[ranking][]resource.Key{}}
	for _, in := range next.intervals {
		for key, c := range in.cells {
			next.sums.add(key, c)
		}
	}
	byKind := map[musterv1.Kind][]resource.Key{}
	for key := range next.sums {
		byKind[key.Kind] = append(byKind[key.Kind], key)
	}
	for kind, keys := range byKind {
		for order := musterv1.TrafficOrder_TRAFFIC_ORDER_REQUESTS; order <= musterv1.TrafficOrder_TRAFFIC_ORDER_LATENCY; order++ {
			next.ranked[ranking{kind, order}] = next.sums.sorted(keys, order)
		}
	}
	return next
}

// describe adds the figures that a request asks for to a response.
func (w *window) describe(g *state.Group, req *musterv1.GetTrafficRequest, resp *musterv1.GetTrafficResponse) {
	subject, one := Subject(req)
	if one {
		resp.Key = keyOf(g, subject)
	} else {
		subject = resource.Key{}
	}
	if len(w.intervals) == 0 {
		return
	}
	from, to := w.intervals[0].from, w.intervals[len(w.intervals)-1].to
	resp.Since, resp.Until, resp.Total = timestamp(from), timestamp(to), w.sums[subject].detailedFigures(to.Sub(from))
	for _, in := range w.intervals {
		resp.Points = append(resp.Points, &musterv1.TrafficPoint{
			At: timestamp(in.to), Figures: in.cells[subject].figures(in.to.Sub(in.from)), CoveredDataPlanes: uint32(in.covered), Partial: in.partial,
		})
		resp.Partial = resp.GetPartial() || in.partial
		resp.OmittedRequests += in.omitted
		if !one {
			resp.UnroutedRequests += in.unrouted
		}
	}
	order, limit := cmp.Or(req.GetSort(), musterv1.TrafficOrder_TRAFFIC_ORDER_REQUESTS), cmp.Or(int(req.GetLimit()), defaultRows)
	switch {
	case !one:
		resp.Services, resp.ServicesTotal = w.rows(g, w.ranked[ranking{musterv1.Kind_KIND_SERVICE, order}], limit, to.Sub(from))
		resp.Routes, resp.RoutesTotal = w.rows(g, w.ranked[ranking{musterv1.Kind_KIND_ROUTE, order}], limit, to.Sub(from))
	case req.GetService() != "":
		resp.Routes, resp.RoutesTotal = w.rows(g, w.sums.sorted(w.routesOf(g, req.GetService()), order), limit, to.Sub(from))
	}
}

// routesOf returns the routes of a service that had requests.
func (w *window) routesOf(g *state.Group, service string) (keys []resource.Key) {
	for _, view := range sides(g) {
		for e := range view.RoutesOf(service) {
			if w.sums[e.Key] != nil {
				keys = append(keys, e.Key)
			}
		}
	}
	return distinct(keys)
}

// rows describes the first of some objects, and returns how many there are. It skips deleted ones.
func (w *window) rows(g *state.Group, keys []resource.Key, limit int, over time.Duration) (rows []*musterv1.TrafficRow, total uint32) {
	total = uint32(len(keys))
	for _, key := range keys {
		if len(rows) == limit {
			break
		}
		object := Find(g, key)
		if object == nil {
			total--
			continue
		}
		row := &musterv1.TrafficRow{Key: display.Key(object), Figures: w.sums[key].detailedFigures(over)}
		if id := object.GetRoute().GetServiceId(); id != "" {
			row.Service = keyOf(g, serviceKey(id))
		}
		rows = append(rows, row)
	}
	return rows, total
}

// keyOf returns a key with its display name; nil if the object does not exist.
func keyOf(g *state.Group, key resource.Key) *musterv1.ResourceKey {
	if object := Find(g, key); object != nil {
		return display.Key(object)
	}
	return nil
}

// timestamp returns nil for the zero time.
func timestamp(t time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(t.Truncate(time.Millisecond))
}
