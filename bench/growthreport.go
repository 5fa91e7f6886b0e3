package main

import (
	"cmp"
	"fmt"
	"slices"
)

// metric is something that a process uses.
type metric int

const (
	cpuTime metric = iota // seconds
	allocations
	allocatedBytes
	writtenBytes
	metricCount
)

// usage has a value for each metric. It is 0 for those that are not measured.
type usage [metricCount]float64

type metricRule struct {
	name  string
	limit float64
	// floor is the amount up to which a ratio would compare only noise, such as a timer's work.
	floor float64
}

func (m metric) rule() metricRule {
	return [...]metricRule{
		cpuTime:        {"CPU", maxCPUGrowth, 0.001},
		allocations:    {"Allocations", maxCountGrowth, 200},
		allocatedBytes: {"Allocated bytes", maxCountGrowth, 64 << 10},
		writtenBytes:   {"Written bytes", maxCPUGrowth, 1 << 10},
	}[m]
}

// typical returns the lower median of each metric. Periodic work only ever adds to a sample.
func typical(samples []usages, of side) (u usage) {
	for m := range metricCount {
		var values []float64
		for _, sample := range samples {
			values = append(values, sample[of][m])
		}
		slices.Sort(values)
		u[m] = values[(len(values)-1)/2]
	}
	return u
}

// growthRow is what one side uses for an operation, in the small group and in the large one.
type growthRow struct {
	op   operation
	side side
	// needsAll is as in operation.needsAll.
	needsAll bool
	used     [2]usage
}

// ratio is 0 for a metric that is not measured.
func (row growthRow) ratio(m metric) float64 {
	if row.used[1][m] == 0 {
		return 0
	}
	return max(row.used[1][m], m.rule().floor) / max(row.used[0][m], m.rule().floor)
}

// limit lets work that needs all routes grow with them, but no faster.
func (row growthRow) limit(m metric, sizes [2]int) float64 {
	if row.needsAll {
		return m.rule().limit * float64(sizes[1]) / float64(sizes[0])
	}
	return m.rule().limit
}

// judgedMetrics leaves out the CPU for a smoke run: only the others do not depend on the machine's load.
func (r *runner) judgedMetrics() []metric {
	all := []metric{cpuTime, allocations, allocatedBytes, writtenBytes}
	if r.smoke {
		return all[1:]
	}
	return all
}

// worstRows is how many rows of a shape the short table has.
const worstRows = 2

// reportShape records the rows that are nearest to a limit or furthest above it, and their targets. Of the other rows it
// records the targets that they miss.
func (r *runner) reportShape(shape groupShape, rows []growthRow, sizes [2]int) {
	worstMetric := func(row growthRow) (worst metric, share float64) {
		for _, m := range r.judgedMetrics() {
			if s := row.ratio(m) / row.limit(m, sizes); s >= share {
				worst, share = m, s
			}
		}
		return worst, share
	}
	ranked := slices.SortedStableFunc(slices.Values(rows), func(a, b growthRow) int {
		_, x := worstMetric(a)
		_, y := worstMetric(b)
		return cmp.Compare(y, x)
	})
	title := func(row growthRow) string { return fmt.Sprintf("%s: %s, %s", shape.id(), row.op.name, row.side) }
	for i, row := range ranked {
		if m, share := worstMetric(row); i < worstRows || share > 1 {
			r.report.gate("growth", title(row)+", "+m.rule().name, row.ratio(m), row.limit(m, sizes))
		}
	}
	shown := ranked[:min(worstRows, len(ranked))]
	if r.growthFlags.matrix {
		shown = rows
	}
	for _, row := range shown {
		r.reportRow(title(row), row, sizes)
	}
	for _, row := range rows {
		base := row.op.baseline
		i := slices.IndexFunc(rows, func(other growthRow) bool { return other.op.id == base.id && other.side == row.side })
		if i >= 0 && row.side == base.side && !r.smoke {
			r.report.gate("growth", title(row)+", CPU / that of "+base.id, row.used[1][cpuTime]/rows[i].used[1][cpuTime], base.limit)
		}
	}
}

func (r *runner) reportRow(title string, row growthRow, sizes [2]int) {
	for i, size := range sizes {
		r.report.set("growth", title, fmt.Sprintf("CPU, %d routes", size), "ms", []float64{row.used[i][cpuTime] * 1e3})
	}
	for m := range metricCount {
		if ratio := row.ratio(m); ratio > 0 {
			r.report.text("growth", title, m.rule().name+", ratio", fmt.Sprintf("%.2f", ratio))
		}
	}
	if written := row.used[1][writtenBytes]; written > 0 {
		r.report.set("growth", title, fmt.Sprintf("Written, %d routes", sizes[1]), "KB", []float64{written / 1024})
	}
}
