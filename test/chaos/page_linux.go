package main

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/level"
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
	{"14", "Rolling upgrade of servers, relays and data planes from " + level.LastReleased.Release().Commit},
	{"15", "Mass reconnect, with 1% of the data planes stalled"},
	{"16", "Relays stopped and killed"},
	{"17", "All certificates expired; CA and at-rest keys rotated"},
	{"18", "Malicious requests"},
	{"19", "Agents and gateways stopped and killed"},
	{"20", "Slow links and hung disks at relays, agents and gateways"},
	{"mix", "Two to four faults at once"},
	{"handover", "Leadership transfer and graceful shutdown"},
	{"dp", "Data planes that restart, are slow, reject changes or are cut off"},
}

// page writes test/chaos/README.md.
func (t *tally) page(out io.Writer) {
	p := func(format string, args ...any) { fmt.Fprintf(out, format, args...) }
	p("# Reliability\n\n**%d faults, %d violations** in one run of %.0f minutes. `make chaos` injects faults into the recommended set-up and writes this page.\n"+
		"The run covered %d clusters with up to %d faults each. It checked %d requests to Envoys and gateways, %d reports of SYNCED, %d admin API\n"+
		"calls, %d complete configurations and %d individual resources. %d rollouts finished, %d were aborted and %d reverted.\n\n",
		t.Faults, t.Violations, t.Ran.Minutes(), t.Schedules, perSchedule, t.Requests, t.Synced, t.Calls, t.Snapshots, t.Resources, t.Finished, t.Aborted, t.Reverted)
	p("| Row | Fault | Injected | Violations | Recovery p50 | p99 | Max |\n| --- | --- | ---: | ---: | ---: | ---: | ---: |\n")
	for _, row := range published {
		count, bad := 0, 0
		var whole []time.Duration
		for _, r := range t.Rows {
			if r.Row == row.row {
				count += r.Count
				bad += r.Violations
				whole = append(whole, r.Whole...)
			}
		}
		switch {
		case count > 0:
			p("| %s | %s | %d | %d | %s | %s | %s |\n", row.row, row.fault, count, bad, ms(quantile(whole, 0.5)), ms(quantile(whole, 0.99)), ms(quantile(whole, 1)))
		default:
			p("| %s | %s | not tested | | | | |\n", row.row, row.fault)
		}
	}
	p("\n*Recovery* is the time from the end of a fault until every server is running, ready, voting and agrees on the leader, including\nprocess restarts. Data planes had the newest revision %s (p50) and %s (p99) after that.\n", ms(quantile(t.Converged, 0.5)), ms(quantile(t.Converged, 0.99)))
	if len(t.Bad) > 0 {
		p("\nSeeds with violations: %s.\n", strings.Trim(fmt.Sprint(t.Bad), "[]"))
	}

	p("\n## How long writes pause\n\nThe longest time without an acknowledged write around each fault, with five clients writing. Other load on the machine\nincreases it.\n\n")
	p("| Fault | p50 | p99 | Max | Faults | Target |\n| --- | ---: | ---: | ---: | ---: | --- |\n")
	targets := map[string]string{
		gapKill: "p99 < 2 s", gapHandover: "< 100 ms", gapTerm: "< 100 ms", gapRolling: "< 100 ms per server",
		gapDisk: fmt.Sprintf("< %s (disk timeout) + 2 s", diskTimeout),
	}
	for _, g := range allGaps() {
		if list := t.Gaps[g]; len(list) > 0 {
			p("| %s | %s | %s | %s | %d | %s |\n", g, ms(quantile(list, 0.5)), ms(quantile(list, 0.99)), ms(quantile(list, 1)), len(list), cmp.Or(targets[g], "-"))
		}
	}
	fmt.Fprintf(out, howItIsDone, machine(), t.Date, t.Commit, seedRanges(t.Seeds), diskTimeout, snapshotThreshold, certificateLifetime)
}

const howItIsDone = `
## Method

- Machine: %s. Measured on %s, at source %s.
- Seeds: %s. A seed determines the schedule of faults, but not their exact timing.
  ` + "`go run ./test/chaos -seed 7 -faults 25`" + ` repeats a schedule, ` + "`-list`" + ` prints it, ` + "`-rows`" + ` selects rows or individual faults, and
  ` + "`-keep DIR`" + ` saves the evidence of a violation.
- ` + "`muster server`" + ` processes run in network namespaces, three at a time. Their data is on a FUSE file system that can
  hang, fill up, fail and lose unsynced writes. The disk timeout is %s, and a snapshot is taken every %d entries.
- Everything joins with tokens, and certificates are valid for %s. An agent with Envoy and an embedded gateway connect to the servers,
  and another pair to two relays. Their group changes twice a second. Each gets ten requests a second while its readiness check passes.
- Rollouts of one route of that group run one after another, to one data plane, then two, then all. In turn they are approved to the end,
  aborted, or respond with 500 so that the servers revert them. A fault may also make a start fail or a rollout revert.
- Five clients continuously write and read two more groups. Their data planes are libraries: four apply complete revisions and persist
  them, and two apply individual resources.
- After each fault, the test checks that:
  - the calls are linearizable (with porcupine), no acknowledged write is lost and no failed write is present;
  - all servers are ready and have the same epoch and state, and no process exited unexpectedly;
  - no request failed unless its own data plane was killed, and no guarded path was served without credentials;
  - a data plane that was reported as SYNCED served that revision within two seconds;
  - every data plane has the newest revision, and never went back, mixed revisions or received the other group's data;
  - no data plane outside a rollout's cohort served its candidate, and every rollout left all data planes with one configuration;
  - no data plane went back to an aborted candidate or from a finished one, except across its own restart or a restore;
  - no secret appears in a log, in a metric or on a server's disk.
- ` + "`-prove`" + ` deliberately violates these properties and fails unless the checks detect it.

## Limitations

- Packets are not reordered. File names survive a power loss, which a real disk does not guarantee. The disks are in memory, so fsync
  is never slow by itself.
- Row 15 uses hundreds of data planes, not thousands. Clocks are not skewed. There is no 24-hour run.
`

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
	return fmt.Sprintf("%d × %s, %s, %s", runtime.NumCPU(), model, kernel, runtime.Version())
}
