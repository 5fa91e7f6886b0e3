package main

import (
	"cmp"
	_ "embed"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/release"
)

// published lists the rows of the page, by the names that -rows takes.
var published = []struct{ row, fault string }{
	{"1", "SIGKILL of the leader, a follower or all servers, under load"},
	{"2", "SIGSTOP and SIGCONT of the leader"},
	{"3", "Partitions: isolated leader, one-way, bridge, flapping"},
	{"4", "Packet loss, delay and slow links"},
	{"5", "Hung disk"},
	{"6", "Failed disk writes"},
	{"7", "Low and full disks"},
	{"8", "Power loss: unsynced data is lost or torn"},
	{"9", "Bit flips and truncation in the log, a snapshot or a data plane's cache"},
	{"10", "Crashes at failpoints"},
	{"11", "Crash during snapshot installation"},
	{"12", "Backup, more writes, then restore"},
	{"13", "Servers added, removed, replaced and recovered, also with unequal logs"},
	{"14", "Rolling upgrade of servers, relays and data planes from " + release.PreviousCommit},
	{"15", "Mass reconnect, with 1% of the data planes stalled"},
	{"16", "Relays stopped and killed"},
	{"17", "All certificates expired; CA and at-rest keys rotated"},
	{"18", "Malicious requests"},
	{"19", "Agents and gateways stopped and killed"},
	{"20", "Slow links and hung disks at relays, agents and gateways"},
	{"21", "A follower down, or a Raft port closed in one direction"},
	{"22", "A copy of a running server; a server of another cluster at a member's address"},
	{"23", "Name server replaced"},
	{"24", "A server's clock two years ahead, and back"},
	{"25", "Envoy with changing keys, drains, a restore and a busy worker"},
	{"26", "Stalled and closed log readers of servers, relays, agents and gateways"},
	{"27", "Cuts between followers, and servers lost while `doctor` claims to tolerate it"},
	{"mix", "Two to four faults at once"},
	{"handover", "Leadership transfer and graceful shutdown"},
	{"dp", "Data planes that restart, are slow, reject changes or are cut off"},
}

// page writes test/chaos/README.md.
func (t *tally) page(out io.Writer) {
	fmt.Fprintf(out, "# Reliability\n\n**%d faults, %d violations** in one run of %.0f minutes. `make chaos` injects faults into the recommended set-up and writes this page.\n"+
		"The run covered %d clusters with up to %d faults each. It checked %d requests to Envoys and gateways, %d reports of SYNCED, %d admin API\n"+
		"calls, %d complete configurations and %d individual resources. %d rollouts finished, %d were aborted and %d reverted.\n",
		t.Faults, t.Violations, t.Ran.Minutes(), t.Schedules, perSchedule, t.Requests, t.Synced, t.Calls, t.Snapshots, t.Resources, t.Finished, t.Aborted, t.Reverted)
	if len(t.Bad) > 0 {
		fmt.Fprintf(out, "\nSeeds with violations: %s.\n", strings.Trim(fmt.Sprint(t.Bad), "[]"))
	}
	t.networksTable(out)
	t.faultsTable(out)
	fmt.Fprint(out, "\n## How long writes pause\n\nThe longest time without an acknowledged write around each fault, with five clients writing. Other load on the machine\nincreases it.\n")
	for _, n := range t.Networks {
		n.pausesTable(out)
	}
	fmt.Fprintf(out, howItIsDone, machine(), t.Date, t.Commit, seedRanges(t.Seeds),
		diskTimeout, lan().snapshotThreshold(), distantNetworks()[0].snapshotThreshold(), certificateLifetime, backupKeep, t.Hold)
}

func (t *tally) networksTable(out io.Writer) {
	regions := distantNetworks()[0]
	fmt.Fprintf(out, "\n## Networks\n\nA cluster has one network for its whole life, and the faults come on top. For **%.0f minutes, %.0f%% of the run**, the servers were at a *distance*:\n"+
		"round trips of %s between each two, and %.0f%% of the packets lost in each direction. With *dead DNS*, the servers are known by name and the first\n"+
		"of two name servers is silent, so a new process waits 5 s for its first address.\n\n",
		t.distantTime().Minutes(), 100*t.distantTime().Seconds()/max(t.Ran.Seconds(), 1), ms(regions.RoundTrip), 100*regions.Loss)
	fmt.Fprint(out, "| Network | Minutes | Faults | Write at the leader | Write at a follower | Recovery | Data planes |\n| --- | ---: | ---: | ---: | ---: | ---: | ---: |\n")
	for _, n := range t.Networks {
		fmt.Fprintf(out, "| %s | %.0f | %d | %s | %s | %s | %s |\n", n.Title, n.Ran.Minutes(), len(n.Whole),
			spread(n.AtLeader, 0.99), spread(n.AtFollower, 0.99), spread(n.Whole, 0.99), spread(n.Converged, 0.99))
	}
	fmt.Fprint(out, "\nTimes are p50 / p99. *Writes* are small commits before a cluster's first fault, by a client next to the server. *Recovery* is the time from the\n"+
		"end of a fault until every server is running, ready, voting and agrees on the leader, including process restarts. *Data planes* is the time\n"+
		"from then until all have the newest revision.\n")
}

func (t *tally) faultsTable(out io.Writer) {
	fmt.Fprint(out, "\n## Faults\n\nThe columns of the networks have the recovery, as p50 / maximum.\n\n| Row | Fault | Injected | Violations |")
	for _, n := range t.Networks {
		fmt.Fprintf(out, " %s |", n.Title)
	}
	fmt.Fprintf(out, "\n| --- | --- | ---: | ---: |%s\n", strings.Repeat(" ---: |", len(t.Networks)))
	for _, row := range published {
		count, bad, whole := 0, 0, map[string][]time.Duration{}
		for _, r := range t.Rows {
			if r.Row != row.row {
				continue
			}
			count, bad = count+r.Count, bad+r.Violations
			for name, list := range r.Whole {
				whole[name] = append(whole[name], list...)
			}
		}
		if count == 0 {
			fmt.Fprintf(out, "| %s | %s | not tested | |%s\n", row.row, row.fault, strings.Repeat(" |", len(t.Networks)))
			continue
		}
		fmt.Fprintf(out, "| %s | %s | %d | %d |", row.row, row.fault, count, bad)
		for _, n := range t.Networks {
			fmt.Fprintf(out, " %s |", spread(whole[n.Name], 1))
		}
		fmt.Fprintln(out)
	}
}

// pausesTable has targets only for a LAN.
func (n *networkTally) pausesTable(out io.Writer) {
	if len(n.Gaps) == 0 {
		return
	}
	var targets map[string]string
	if n.Name == lan().name {
		targets = map[string]string{
			gapKill: "p99 < 2 s", gapFrozen: "next leader within 1 s", gapHandover: "< 100 ms", gapTerm: "< 100 ms", gapRolling: "< 100 ms per server",
			gapDisk: fmt.Sprintf("< %s (disk timeout) + 2 s", diskTimeout),
		}
	}
	fmt.Fprintf(out, "\n### %s\n\n| Fault | p50 | p99 | Max | Faults | Target |\n| --- | ---: | ---: | ---: | ---: | --- |\n", n.Title)
	for _, g := range allGaps() {
		if list := n.Gaps[g]; len(list) > 0 {
			fmt.Fprintf(out, "| %s | %s | %s | %s | %d | %s |\n", g, ms(quantile(list, 0.5)), ms(quantile(list, 0.99)), ms(quantile(list, 1)), len(list), cmp.Or(targets[g], "-"))
		}
	}
}

// spread writes the median of some times and a higher quantile.
func spread(list []time.Duration, high float64) string {
	if len(list) == 0 {
		return "-"
	}
	return fmt.Sprintf("%d / %s", quantile(list, 0.5).Milliseconds(), ms(quantile(list, high)))
}

// howItIsDone is the end of the page, a format.
//
//go:embed method.txt
var howItIsDone string

// seedRanges writes seeds as ranges.
func seedRanges(seeds []uint64) string {
	sorted := slices.Compact(slices.Sorted(slices.Values(seeds)))
	var out []string
	for i := 0; i < len(sorted); {
		j := i
		for j+1 < len(sorted) && sorted[j+1] == sorted[j]+1 {
			j++
		}
		if i == j {
			out = append(out, fmt.Sprint(sorted[i]))
		} else {
			out = append(out, fmt.Sprintf("%d to %d", sorted[i], sorted[j]))
		}
		i = j + 1
	}
	return strings.Join(out, ", ")
}

// machine describes where this runs.
func machine() string {
	model, kernel := "unknown processor", "unknown kernel"
	if data, err := os.ReadFile("/proc/cpuinfo"); err == nil {
		for line := range strings.SplitSeq(string(data), "\n") {
			if name, value, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(name) == "model name" {
				model = strings.TrimSpace(value)
				break
			}
		}
	}
	if data, err := os.ReadFile("/proc/sys/kernel/osrelease"); err == nil {
		kernel = "Linux " + strings.TrimSpace(string(data))
	}
	// Under loss, the throughput of the algorithms differs manyfold.
	if data, err := os.ReadFile("/proc/sys/net/ipv4/tcp_congestion_control"); err == nil {
		kernel += " with TCP congestion control " + strings.TrimSpace(string(data))
	}
	return fmt.Sprintf("%d × %s, %s, %s", runtime.NumCPU(), model, kernel, runtime.Version())
}
