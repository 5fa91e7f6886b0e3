package server

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/fleet"
)

// fleetCollector exports the data planes and relays of all servers, as this one lists them. Unlike a sum of the servers'
// shares, that is also right while a server is not scraped, or is cut off from the others.
type fleetCollector struct {
	fleet *fleet.Registry
	state func() *state.State

	planes, minimum, relays, disks *prometheus.Desc
}

func newFleetCollector(registry *fleet.Registry, current func() *state.State) *fleetCollector {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc("muster_fleet_"+name, help, labels, nil)
	}
	return &fleetCollector{
		fleet: registry, state: current,
		planes:  desc("data_planes", "The data planes of all servers, by group and state.", "group", "state"),
		minimum: desc("min_data_planes", "The data planes that a group requires to be connected.", "group"),
		relays:  desc("relays", "The relays of all servers, by id and state.", "relay", "state"),
		disks:   desc("relays_with_failing_disk", "Connected relays that cannot write to their disk, by id.", "relay"),
	}
}

// Describe implements prometheus.Collector.
func (c *fleetCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{c.planes, c.minimum, c.relays, c.disks} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c *fleetCollector) Collect(ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, n int, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(n), labels...)
	}
	for group, totals := range c.fleet.Totals() {
		for status, n := range totals {
			gauge(c.planes, n, group, string(status))
		}
	}
	for g := range c.state().Groups() {
		if n := g.Meta().GetMinDataPlanes(); n > 0 {
			gauge(c.minimum, int(n), g.ID())
		}
	}
	relays, disks := map[fleet.RelayStatus]int{}, map[string]int{}
	for _, r := range c.fleet.RelayStatuses() {
		relays[fleet.RelayStatus{ID: r.ID, Status: r.Status}]++
		if r.DiskFailing {
			disks[r.ID]++
		}
	}
	for r, n := range relays {
		gauge(c.relays, n, r.ID, string(r.Status))
	}
	for id, n := range disks {
		gauge(c.disks, n, id)
	}
}
