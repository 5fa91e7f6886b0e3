package relay

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/dataplane"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// fallbackStore returns what makes the client of a group read and write the fallback store.
func (s *subscriptions) fallbackStore(id string, grpc bool) func(*dataplane.Config) {
	return func(cfg *dataplane.Config) {
		if s.cfg.FallbackStore == nil {
			return
		}
		cfg.FallbackStore, cfg.WriteFallbackStore = s.cfg.FallbackStore, s.cfg.WriteFallbackStore
		cfg.About = func() (string, map[string]string) {
			if !s.isListed(id) {
				return "", nil // another group may have its name by now
			}
			return s.about(id)
		}
		if grpc {
			cfg.FallbackStore = cfg.FallbackStore.Variant("grpc")
		}
		s.metrics.fallback.watch(labelOf(id, grpc), &cfg.Hooks)
	}
}

// fallBackAfter is how long a relay waits for its upstream to list the groups, unless no
// upstream can be reached; fallBackMax is the longest wait between two reads of the
// fallback store.
const (
	fallBackAfter = 2 * time.Second
	fallBackMax   = 30 * time.Second
)

// fallBack subscribes to the groups that the relay remembers and those in the fallback store, until
// an upstream lists the groups.
func (s *subscriptions) fallBack(ctx context.Context) error {
	timer := time.NewTimer(fallBackAfter)
	defer timer.Stop()
	unreachable := s.unreachable
	for wait := fallBackAfter; ; timer.Reset(wait) {
		select {
		case <-ctx.Done():
			return nil
		case <-unreachable:
			unreachable = nil // once
		case <-timer.C:
		}
		wait = min(2*wait, fallBackMax)
		if s.isKnown() {
			return nil
		}
		found := s.groupsInStore(ctx)
		switch n, known := s.addFallback(found); {
		case known:
			return nil
		case n > 0:
			s.log.Warn("no upstream lists the groups; using those on disk and in the fallback store", "groups", n)
			s.save()
		}
	}
}

// addFallback subscribes to groups and to all saved ones, unless an upstream has listed the groups.
// n counts the new ones.
func (s *subscriptions) addFallback(groups []*musterv1.RelayedGroup) (n int, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.kind.known() {
		return 0, true
	}
	n = -len(s.groups)
	s.addSaved(true)
	for _, g := range groups {
		s.add(g, true)
	}
	if n += len(s.groups); n > 0 {
		s.wake()
	}
	return n, false
}

// groupsInStore returns the configured groups that the fallback store has and the relay lacks.
func (s *subscriptions) groupsInStore(ctx context.Context) (found []*musterv1.RelayedGroup) {
	if s.cfg.FallbackStore == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, fallBackMax)
	defer cancel()
	if len(s.cfg.Groups) == 0 {
		kept, err := s.cfg.FallbackStore.Groups(ctx)
		if err != nil {
			s.log.Warn("cannot read the fallback store", "error", err)
		}
		for _, k := range kept {
			if g := (&musterv1.RelayedGroup{Id: k.ID, Name: k.Name, Labels: k.Labels}); s.wants(g) {
				found = append(found, g)
			}
		}
		return found
	}
	s.mu.Lock()
	missing := s.missing()
	s.mu.Unlock()
	for _, word := range missing {
		kept, err := s.cfg.FallbackStore.Snapshots(ctx, word)
		switch {
		case err != nil:
			s.log.Warn("cannot read the fallback store", "carries", word, "error", err)
		case len(kept) == 0:
			s.log.Warn("the fallback store has no snapshot of a group", "carries", word)
		default:
			found = append(found, named(kept[0].Group, word))
		}
	}
	return found
}

// named returns a group of which only the id and the configured word, an id or a name, are known.
func named(id, word string) *musterv1.RelayedGroup {
	g := &musterv1.RelayedGroup{Id: id}
	if word != id {
		g.Name = word
	}
	return g
}

// isListed reports whether an upstream has listed the group since the start.
func (s *subscriptions) isListed(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.groups[id]
	return s.kind.known() && g != nil && g.listed
}

// about returns the last known name and labels of a group.
func (s *subscriptions) about(id string) (name string, labels map[string]string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.groups[id]
	if g == nil {
		return "", nil
	}
	return g.group.GetName(), g.group.GetLabels()
}

type fallbackMetrics struct {
	writes   *prometheus.CounterVec
	reads    *prometheus.CounterVec
	revision *prometheus.GaugeVec
}

func newFallbackMetrics(r prometheus.Registerer) *fallbackMetrics {
	m := &fallbackMetrics{
		writes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "muster_relay_fallback_store_writes_total", Help: "Writes of a group to the fallback store, by result: written, already present, or failed.",
		}, []string{"group", "result"}),
		reads: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "muster_relay_fallback_store_reads_total", Help: "Reads of the fallback store while no upstream is reachable, by result: found, nothing newer, or failed.",
		}, []string{"group", "result"}),
		revision: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "muster_relay_fallback_store_revision", Help: "The newest revision of a group that is known to be in the fallback store.",
		}, []string{"group"}),
	}
	r.MustRegister(m.writes, m.reads, m.revision)
	return m
}

// watch adds to the hooks of a group's client.
func (m *fallbackMetrics) watch(group string, hooks *dataplane.Hooks) {
	for _, result := range []string{"written", "there", "failed"} {
		m.writes.WithLabelValues(group, result) // starts at 0, so that an alert sees the first increase
	}
	for _, result := range []string{"nothing", "found", "failed"} {
		m.reads.WithLabelValues(group, result)
	}
	hooks.FallbackStoreWritten = func(w dataplane.FallbackStoreWritten) {
		result := "written"
		switch {
		case w.Err != nil:
			result = "failed"
		case w.There:
			result = "there"
		}
		m.writes.WithLabelValues(group, result).Inc()
		if w.Err == nil {
			m.revision.WithLabelValues(group).Set(float64(w.Revision))
		}
	}
	hooks.FallbackStoreRead = func(r dataplane.FallbackStoreRead) {
		result := "nothing"
		switch {
		case r.Err != nil:
			result = "failed"
		case r.Found:
			result = "found"
		}
		m.reads.WithLabelValues(group, result).Inc()
	}
}
