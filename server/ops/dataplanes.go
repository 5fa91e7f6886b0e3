package ops

import (
	"github.com/prometheus/client_golang/prometheus"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/fleet"
)

// DataPlanes exports the number of data planes of a server or relay, and of the relays below
// it, by group and state.
func DataPlanes(r *fleet.Registry) prometheus.Collector {
	return &dataPlanes{r, prometheus.NewDesc("muster_data_planes",
		"Data planes by group and state; offline (lost), stopped and rejected ones are remembered for a while.", []string{"group", "state"}, nil),
		prometheus.NewDesc("muster_data_planes_with_failing_dependency",
			"Connected data planes for which an external service is failing, by group and kind of service.", []string{"group", "kind"}, nil)}
}

type dataPlanes struct {
	fleet         *fleet.Registry
	desc, failing *prometheus.Desc
}

// Describe implements prometheus.Collector.
func (d *dataPlanes) Describe(ch chan<- *prometheus.Desc) {
	ch <- d.desc
	ch <- d.failing
}

// Collect implements prometheus.Collector.
func (d *dataPlanes) Collect(ch chan<- prometheus.Metric) {
	for group, kinds := range d.fleet.FailingDependencyCounts() {
		for kind, n := range kinds {
			ch <- prometheus.MustNewConstMetric(d.failing, prometheus.GaugeValue, float64(n), group, kind)
		}
	}
	offline := d.fleet.OfflineCounts()
	for group, n := range d.fleet.Counts() {
		for state, v := range map[string]int{
			"synced": n.Synced, "stale": n.Stale, "nacked": n.Nacked,
			"offline":  offline[group][musterv1.OfflineReason_OFFLINE_REASON_LOST],
			"stopped":  offline[group][musterv1.OfflineReason_OFFLINE_REASON_STOPPED],
			"rejected": offline[group][musterv1.OfflineReason_OFFLINE_REASON_REJECTED],
		} {
			ch <- prometheus.MustNewConstMetric(d.desc, prometheus.GaugeValue, float64(v), group, state)
		}
	}
}
