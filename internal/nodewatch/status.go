package nodewatch

import (
	"cmp"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/assignment"
	"github.com/musterhq/muster/internal/dependency"
	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/registry"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// maxServices bounds the failing services in a report, which has to leave room for other dependencies.
const maxServices = 8

// fault is what is wrong with a server or a service; nothing if cause is empty.
type fault struct {
	cause    string
	since    time.Time
	ofServer bool
}

// set records an error, or its end for nil. It reports whether the cause has changed.
func (f *fault) set(err error) bool {
	before := f.cause
	switch {
	case err == nil:
		*f = fault{}
		return before != ""
	case before == "":
		f.since = time.Now()
	}
	f.cause, f.ofServer = dependency.NextCause(before, err), registry.ServerFault(err)
	return f.cause != before
}

func (f *fault) write(log *slog.Logger, what, name string) {
	if f.cause == "" {
		log.Info("service discovery works again", what, name)
	} else {
		log.Warn("service discovery fails", what, name, "cause", f.cause)
	}
}

func (f *fault) entry(kind, address string) *musterv1.FailingDependency {
	return &musterv1.FailingDependency{Kind: kind, Address: address, Cause: f.cause, Since: timestamppb.New(f.since)}
}

// Failing returns the failing servers of the registries in use, and then the failing services, each address once. The
// newest services come first, so that people see what a change has broken.
func (w *Watcher) Failing() (all []*musterv1.FailingDependency) {
	used, services := w.serviceFaults()
	servers := map[string]fault{}
	for _, kind := range slices.Sorted(maps.Keys(used)) {
		s := w.sources[kind]
		s.mu.Lock()
		for i, h := range s.health {
			if h.cause != "" {
				servers[s.servers[i]] = h.fault
			}
		}
		s.mu.Unlock()
	}
	for _, address := range slices.Sorted(maps.Keys(servers)) {
		f := servers[address]
		all = append(all, f.entry(discovery.RegistryKind, address))
	}
	names := slices.SortedFunc(maps.Keys(services), func(a, b string) int {
		return cmp.Or(services[b].rank.Compare(services[a].rank), cmp.Compare(a, b))
	})
	for _, name := range names[:min(len(names), maxServices)] {
		f := services[name]
		all = append(all, f.entry(discovery.ServiceKind, name))
	}
	if more := len(names) - maxServices; more > 0 {
		f := fault{cause: fmt.Sprintf("%d more services fail", more), since: services[names[len(names)-1]].since}
		all = append(all, f.entry(discovery.ServiceKind, discovery.OtherServices))
	}
	return all
}

// rankedFault is a fault and its place in a report, the latest first.
type rankedFault struct {
	fault
	rank time.Time
}

// serviceFaults returns the types with running queries, and the faults of those queries by name. Services that keep
// their nodes while the servers fail rank last and alike, so that all data planes name the same ones.
func (w *Watcher) serviceFaults() (used map[string]bool, faults map[string]rankedFault) {
	used, faults = map[string]bool{}, map[string]rankedFault{}
	w.mu.Lock()
	defer w.mu.Unlock()
	for q, l := range w.lists {
		if l.followers == 0 {
			continue
		}
		f := l.fault
		if !l.attempted && time.Since(l.started) >= assignment.FirstWait {
			f = fault{cause: "the registry has not responded yet", since: l.started, ofServer: true}
		}
		used[q.Type] = true
		if f.cause == "" {
			continue
		}
		ranked := rankedFault{fault: f}
		if !f.ofServer || len(l.nodes) == 0 {
			ranked.rank = f.since
		}
		if other, twice := faults[q.String()]; !twice || f.since.After(other.since) { // the queries differ in their ports
			faults[q.String()] = ranked
		}
	}
	return used, faults
}

// Describe implements prometheus.Collector.
func (*Watcher) Describe(to chan<- *prometheus.Desc) {
	for _, d := range gauges() {
		to <- d
	}
}

func gauges() [3]*prometheus.Desc {
	byType := []string{"type"}
	return [...]*prometheus.Desc{
		prometheus.NewDesc("muster_discovery_queries", "Distinct queries to a service registry.", byType, nil),
		prometheus.NewDesc("muster_discovery_waiting_queries", "Queries that wait for changes instead of polling.", byType, nil),
		prometheus.NewDesc("muster_discovery_oldest_list_age_seconds", "The longest time for which a registry has not confirmed the nodes of a service.", byType, nil),
	}
}

// Collect implements prometheus.Collector.
func (w *Watcher) Collect(to chan<- prometheus.Metric) {
	queries, oldest := map[string]int{}, map[string]time.Duration{}
	w.mu.Lock()
	for q, l := range w.lists {
		if l.followers > 0 {
			queries[q.Type]++
			oldest[q.Type] = max(oldest[q.Type], time.Since(l.confirmed))
		}
	}
	w.mu.Unlock()
	descs := gauges()
	for kind, n := range queries {
		for i, value := range []float64{float64(n), float64(len(w.sources[kind].waiting)), oldest[kind].Seconds()} {
			to <- prometheus.MustNewConstMetric(descs[i], prometheus.GaugeValue, value, kind)
		}
	}
}
