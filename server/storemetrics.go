package server

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/raftstore"
)

// storeCollector exports the status of the replicated store.
type storeCollector struct{ store *raftstore.Store }

func storeDesc(name, help string) *prometheus.Desc {
	return prometheus.NewDesc("muster_store_"+name, help, nil, nil)
}

var storeGauges = []struct {
	desc  *prometheus.Desc
	value func(raftstore.Status) float64
}{
	{storeDesc("leader", "1 on the cluster leader."), func(s raftstore.Status) float64 { return boolValue(s.Role == "leader") }},
	{storeDesc("ready", "1 while the server is caught up with the cluster."), func(s raftstore.Status) float64 { return boolValue(s.Ready) }},
	{storeDesc("term", "The Raft term."), func(s raftstore.Status) float64 { return float64(s.Term) }},
	{storeDesc("epoch", "The epoch, which increases on restore and recovery."), func(s raftstore.Status) float64 { return float64(s.Epoch) }},
	{storeDesc("commit_index", "Index of the last log entry known to be committed."), func(s raftstore.Status) float64 { return float64(s.CommitIndex) }},
	{storeDesc("applied_index", "Index of the last applied log entry. A server that stays behind the others while in contact with the leader is stuck."), func(s raftstore.Status) float64 { return float64(s.AppliedIndex) }},
	{storeDesc("snapshot_index", "Index of the last log entry in the newest snapshot."), func(s raftstore.Status) float64 { return float64(s.SnapshotIndex) }},
	{storeDesc("last_contact_seconds", "Time since the last contact with the leader; -1 if there was none, 0 on the leader."), func(s raftstore.Status) float64 {
		if s.LastContact < 0 {
			return -1
		}
		return s.LastContact.Seconds()
	}},
	{storeDesc("voters", "Number of voting servers."), func(s raftstore.Status) float64 { return float64(s.Voters) }},
	{storeDesc("non_voters", "Number of non-voting servers."), func(s raftstore.Status) float64 { return float64(s.NonVoters) }},
	{storeDesc("log_bytes", "Size of the log file."), func(s raftstore.Status) float64 { return float64(s.LogBytes) }},
	{storeDesc("free_bytes", "Free space on the disk of the data directory."), func(s raftstore.Status) float64 { return float64(s.FreeBytes) }},
	{storeDesc("disk_full", "1 while free disk space is below the minimum."), func(s raftstore.Status) float64 { return boolValue(s.DiskFull) }},
	{storeDesc("behind", "1 while the server has been missing committed changes for several seconds."), func(s raftstore.Status) float64 { return boolValue(s.Behind) }},
	{storeDesc("diverged", "1 while the server does not serve because its state differs from the cluster's."), func(s raftstore.Status) float64 { return boolValue(s.Diverged) }},
}

var storeMismatches = storeDesc("state_mismatches_total", "Comparisons in which another server had a different state at the same log index.")

func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// Describe implements prometheus.Collector.
func (c *storeCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, g := range storeGauges {
		ch <- g.desc
	}
	ch <- storeMismatches
}

// Collect implements prometheus.Collector.
func (c *storeCollector) Collect(ch chan<- prometheus.Metric) {
	st, err := c.store.Status()
	if err != nil {
		return // the store is starting or stopping
	}
	for _, g := range storeGauges {
		ch <- prometheus.MustNewConstMetric(g.desc, prometheus.GaugeValue, g.value(st))
	}
	ch <- prometheus.MustNewConstMetric(storeMismatches, prometheus.CounterValue, float64(st.Mismatches))
}
