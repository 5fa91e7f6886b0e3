package dependency

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// maxFailing bounds the failing services of one group, and maxTotal those of a process.
	maxFailing = 32
	maxTotal   = 1000
	// settleTime is how long after its last failure a service counts as recovered, if a call has
	// succeeded since. A service that fails intermittently stays listed.
	settleTime = 5 * time.Second
	// expiry is how long a service stays listed without any call: it may no longer be configured.
	expiry = 5 * time.Minute
	// causeInterval is how long a cause is kept at least, since each new one is sent to the servers.
	causeInterval = 5 * time.Second
)

// incidental matches the ports and request ids in which errors with one cause differ, but no status code.
var incidental = regexp.MustCompile(`\d{4,}|\w*(?:\d[a-zA-Z-]|[a-zA-Z]\d)[\w-]*`)

// Tracker holds the failing services of a process. It is a prometheus.Collector. Its methods are safe
// for concurrent use.
type Tracker struct {
	now      func() time.Time
	failing  *prometheus.Desc
	failures *prometheus.CounterVec
	size     atomic.Int64 // of groups, so that a success usually takes no lock
	included []func() []*musterv1.FailingDependency

	mu     sync.Mutex
	groups map[string]map[service]*failure
}

type service struct{ kind, address string }

type failure struct {
	cause                string
	since, last, causeAt time.Time
	succeeded            bool // since last
}

func (f *failure) over(now time.Time) bool {
	return (f.succeeded && now.Sub(f.last) >= settleTime) || now.Sub(f.last) >= expiry
}

// New returns a tracker that uses a clock.
func New(now func() time.Time) *Tracker {
	return &Tracker{
		now: now, groups: map[string]map[service]*failure{},
		failing: prometheus.NewDesc("muster_dependency_failing",
			"1 for each external service that is failing for this process.", []string{"group", "kind", "address"}, nil),
		failures: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "muster_dependency_failures_total", Help: "Failed calls to external services.",
		}, []string{"group", "kind"}),
	}
}

// Report records the outcome of a call to a service on which a group depends; err is nil after a
// success. group is empty for a service that the process itself needs. A canceled call has no outcome.
func (t *Tracker) Report(group, kind, address string, err error) {
	if (err == nil && t.size.Load() == 0) || errors.Is(err, context.Canceled) {
		return
	}
	s, now := service{kind, publicAddress(address)}, t.now()
	t.mu.Lock()
	defer t.mu.Unlock()
	f := t.groups[group][s]
	if err == nil {
		if f != nil {
			f.succeeded = true
		}
		return
	}
	t.failures.WithLabelValues(group, kind).Inc()
	if f == nil || f.over(now) {
		t.prune(now)
		if len(t.groups[group]) >= maxFailing || t.size.Load() >= maxTotal {
			return
		}
		if t.groups[group] == nil {
			t.groups[group] = map[service]*failure{}
		}
		f = &failure{since: now}
		t.groups[group][s] = f
		t.size.Add(1)
	}
	f.last, f.succeeded = now, false
	if now.Sub(f.causeAt) >= causeInterval {
		f.causeAt, f.cause = now, NextCause(f.cause, err)
	}
}

// NextCause returns what a report may say about an error. It keeps the previous cause if only ports or request ids
// differ, since each change is sent to the servers.
func NextCause(previous string, err error) string {
	if cause := publicCause(err.Error()); incidental.ReplaceAllString(cause, "0") != incidental.ReplaceAllString(previous, "0") {
		return cause
	}
	return previous
}

// Include adds failures of a group that their owner tracks, before any other use of the tracker. list must return new
// values, and a bounded number.
func (t *Tracker) Include(group string, list func() []*musterv1.FailingDependency) {
	t.included = append(t.included, func() []*musterv1.FailingDependency {
		failing := list()
		for _, d := range failing {
			d.Group = group
		}
		return failing
	})
}

// Reset forgets the failures that were reported for a group.
func (t *Tracker) Reset() {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.groups, func(group string, _ map[service]*failure) bool { return group != "" })
	t.prune(t.now())
}

// Forget removes the failures and the series of a deleted group.
func (t *Tracker) Forget(group string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.groups, group)
	t.failures.DeletePartialMatch(prometheus.Labels{"group": group})
	t.prune(t.now())
}

// prune needs the lock.
func (t *Tracker) prune(now time.Time) {
	size := 0
	for group, services := range t.groups {
		maps.DeleteFunc(services, func(_ service, f *failure) bool { return f.over(now) })
		size += len(services)
		if len(services) == 0 {
			delete(t.groups, group)
		}
	}
	t.size.Store(int64(size))
}

// Failing returns the included failures, and then the reported ones by group, kind and address.
func (t *Tracker) Failing() (all []*musterv1.FailingDependency) {
	for _, list := range t.included {
		all = append(all, list()...)
	}
	return append(all, t.reported()...)
}

func (t *Tracker) reported() []*musterv1.FailingDependency {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.prune(t.now())
	var all []*musterv1.FailingDependency
	for group, services := range t.groups {
		for s, f := range services {
			all = append(all, &musterv1.FailingDependency{Group: group, Kind: s.kind, Address: s.address, Cause: f.cause, Since: timestamppb.New(f.since)})
		}
	}
	slices.SortFunc(all, func(a, b *musterv1.FailingDependency) int {
		return cmp.Or(cmp.Compare(a.GetGroup(), b.GetGroup()), cmp.Compare(a.GetKind(), b.GetKind()), cmp.Compare(a.GetAddress(), b.GetAddress()))
	})
	return all
}

// Describe implements prometheus.Collector.
func (t *Tracker) Describe(to chan<- *prometheus.Desc) {
	to <- t.failing
	t.failures.Describe(to)
}

// Collect implements prometheus.Collector.
func (t *Tracker) Collect(to chan<- prometheus.Metric) {
	for _, d := range t.Failing() {
		to <- prometheus.MustNewConstMetric(t.failing, prometheus.GaugeValue, 1, d.GetGroup(), d.GetKind(), d.GetAddress())
	}
	t.failures.Collect(to)
}
