package counts

import (
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

const (
	// MaxNames bounds the routes of a [Sums].
	MaxNames = 10_000
	// maxBucket is far above any real report, and keeps the sums of false ones from overflowing.
	maxBucket = 1 << 32
)

// Name is what the requests of a route are counted under for a watch. The zero value is for requests without a route.
type Name struct{ Service, Route string }

// NameOf takes names, or the ids of objects without one.
func NameOf(service, route string) Name { return Name{clip(service), clip(route)} }

// clip bounds a name, and drops what Envoy's statistics lose: dots at its end, and a dash, which is their word for none.
func clip(name string) string {
	name = strings.TrimRight(strings.ToValidUTF8(name[:min(len(name), wire.MaxTrafficRoute)], ""), ".")
	if name == "-" {
		return ""
	}
	return name
}

// Tally counts requests for a watch.
type Tally struct {
	Errors, ClientErrors uint64
	// ErrorCauses and ClientErrorCauses describe those of them that are known.
	ErrorCauses, ClientErrorCauses Causes
	// Latency has every request once, by wire.TrafficBounds.
	Latency [Buckets]uint64
}

// Requests returns the number of all requests.
func (t *Tally) Requests() (n uint64) {
	for _, in := range t.Latency {
		n += in
	}
	return n
}

// Add adds another tally.
func (t *Tally) Add(other *Tally) {
	t.Errors += other.Errors
	t.ClientErrors += other.ClientErrors
	t.ErrorCauses.addAll(other.ErrorCauses)
	t.ClientErrorCauses.addAll(other.ClientErrorCauses)
	for i, n := range other.Latency {
		t.Latency[i] += n
	}
}

// Percentile estimates the duration in milliseconds that a share of the requests did not exceed; 0 without any.
func (t *Tally) Percentile(share float64) float64 {
	rank, lower := share*float64(t.Requests()), 0.0
	if rank == 0 {
		return 0
	}
	for i, upper := range wire.TrafficBounds() {
		n := float64(t.Latency[i])
		if rank <= n {
			return lower + (upper-lower)*rank/n
		}
		rank, lower = rank-n, upper
	}
	return lower
}

// tallyOf reads a report. That comes from another program, so the errors may not exceed its requests.
func tallyOf(r *musterv1.WatchedRoute) *Tally {
	t := &Tally{}
	for i, n := range r.GetLatency()[:min(len(r.GetLatency()), Buckets)] {
		t.Latency[i] = min(n, maxBucket)
	}
	t.Errors = min(r.GetErrors(), t.Requests())
	t.ClientErrors = min(r.GetClientErrors(), t.Requests()-t.Errors)
	t.ErrorCauses, t.ClientErrorCauses = causesOf(r.GetErrorCounts(), t.Errors), causesOf(r.GetClientErrorCounts(), t.ClientErrors)
	return t
}

func (t *Tally) report(name Name) *musterv1.WatchedRoute {
	return &musterv1.WatchedRoute{
		Service: name.Service, Route: name.Route, Errors: t.Errors, ClientErrors: t.ClientErrors, Latency: t.Latency[:],
		ErrorCounts: t.ErrorCauses.Report(), ClientErrorCounts: t.ClientErrorCauses.Report(),
	}
}

// Sums is the requests of a group by name. The zero value is empty.
type Sums struct {
	Routes map[Name]*Tally
	// Omitted has the requests of the names beyond MaxNames.
	Omitted Tally
}

// Of returns the tally that a name's requests are added to.
func (s *Sums) Of(name Name) *Tally {
	if t := s.Routes[name]; t != nil {
		return t
	}
	if len(s.Routes) >= MaxNames {
		return &s.Omitted
	}
	if s.Routes == nil {
		s.Routes = map[Name]*Tally{}
	}
	t := &Tally{}
	s.Routes[Name{strings.Clone(name.Service), strings.Clone(name.Route)}] = t
	return t
}

// Add adds the requests of a report.
func (s *Sums) Add(report *musterv1.WatchedTraffic) {
	for _, r := range report.GetRoutes() {
		if t := tallyOf(r); t.Requests() > 0 {
			s.Of(NameOf(r.GetService(), r.GetRoute())).Add(t)
		}
	}
	s.Omitted.Add(tallyOf(report.GetOmitted()))
}

// Report returns the sums as a report, which shares their memory.
func (s *Sums) Report(group string) *musterv1.WatchedTraffic {
	report := &musterv1.WatchedTraffic{Group: group}
	for name, t := range s.Routes {
		report.Routes = append(report.Routes, t.report(name))
	}
	if s.Omitted.Requests() > 0 {
		report.Omitted = s.Omitted.report(Name{})
	}
	return report
}
