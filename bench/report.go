package main

import (
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"
)

// report collects the figures of a run, in one table for each question, and their targets.
type report struct {
	tables []*table
	gates  []gate
	suffix string // appended to what is measured, to tell a run with TLS from one without
}

type table struct {
	id            string // of the scenario, and of the table's place in the page
	rows, columns []string
	cells         map[[2]string]string // by row and column
}

type gate struct {
	id, what   string
	got, limit float64
	atLeast    bool
}

// columnsOf names what the values passed to row stand for.
func columnsOf(id string) []string {
	switch id {
	case "B8":
		return []string{"muster", "Bare hashicorp/raft", "etcd"}
	case "B9":
		return []string{"Write and push"}
	case "B12":
		return []string{"Through relays", "Direct"}
	case "B13":
		return []string{"Restarted relay", "Relay that stayed up", "Full download"}
	case "B14":
		return []string{"With stalled streams", "Without"}
	case "ban":
		return []string{"One command", "Bare commits"}
	case "input":
		return []string{"muster", "Baseline"}
	case "B17":
		return []string{"muster", "Parsing and encoding alone"}
	}
	return []string{"muster", "Bare gRPC", "go-control-plane"}
}

// row records samples of muster, of the baseline and of another product. The last two may be nil.
func (r *report) row(id, what, unit string, product, floor, peer []float64) {
	for i, samples := range [][]float64{product, floor, peer} {
		if len(samples) > 0 {
			r.set(id, what, columnsOf(id)[i], unit, samples)
		}
	}
}

// set records the samples of one cell.
func (r *report) set(id, what, column, unit string, samples []float64) {
	if len(samples) > 0 {
		r.text(id, what, column, cell(samples, unit))
	}
}

// ratio records the ratio of two medians. Use it where another table has the baseline's own figure.
func (r *report) ratio(id, what, column string, samples, baseline []float64) {
	r.text(id, what, column, fmt.Sprintf("%.2f", median(samples)/median(baseline)))
}

// text records one cell.
func (r *report) text(id, what, column, text string) {
	i := slices.IndexFunc(r.tables, func(t *table) bool { return t.id == id })
	if i < 0 {
		i, r.tables = len(r.tables), append(r.tables, &table{id: id, cells: map[[2]string]string{}})
	}
	t := r.tables[i]
	what += r.suffix
	if !slices.Contains(t.rows, what) {
		t.rows = append(t.rows, what)
	}
	if !slices.Contains(t.columns, column) {
		t.columns = append(t.columns, column)
	}
	t.cells[[2]string{what, column}] = text
	fmt.Fprintf(os.Stderr, "%s %s, %s: %s\n", id, what, column, text)
}

// gate demands got <= limit.
func (r *report) gate(id, what string, got, limit float64) {
	r.gates = append(r.gates, gate{id: id, what: what + r.suffix, got: got, limit: limit})
}

// gateMin demands got >= limit.
func (r *report) gateMin(id, what string, got, limit float64) {
	r.gates = append(r.gates, gate{id: id, what: what + r.suffix, got: got, limit: limit, atLeast: true})
}

func (g gate) held() bool {
	if g.atLeast {
		return g.got >= g.limit
	}
	return g.got <= g.limit
}

// failed lists the gates that did not hold, with slack on the limits: CI runs
// on noisy machines and gates on what a regression would break by far.
func (r *report) failed(slack float64) []gate {
	return slices.DeleteFunc(slices.Clone(r.gates), func(g gate) bool {
		if g.atLeast {
			g.limit /= slack
		} else {
			g.limit *= slack
		}
		return g.held()
	})
}

// markdown renders a table with the conditions of the run.
func (r *report) markdown(t *table, conditions string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "| | %s |\n| --- |%s\n", strings.Join(t.columns, " | "), strings.Repeat(" --- |", len(t.columns)))
	for _, what := range t.rows {
		b.WriteString("| " + what + " |")
		for _, column := range t.columns {
			b.WriteString(" " + t.cells[[2]string{what, column}] + " |")
		}
		b.WriteString("\n")
	}
	return b.String() + "\n" + conditions + "\n"
}

func conditions(samples int) string {
	return fmt.Sprintf("%s, %s/%s, %d CPUs, %s, %d samples%s.", time.Now().UTC().Format(time.DateOnly),
		runtime.GOOS, runtime.GOARCH, runtime.NumCPU(), cpuModel(), samples, loadAverage())
}

func (g gate) target() string {
	sign := "≤"
	if g.atLeast {
		sign = "≥"
	}
	return fmt.Sprintf("%s %s %s", g.what, sign, number(g.limit))
}

// outcome is the line that a run prints for a target.
func (g gate) outcome() string {
	line := fmt.Sprintf("%s target: %s; measured %s", g.id, g.target(), number(g.got))
	if !g.held() {
		line += ", MISSED"
	}
	return line
}

func cell(v []float64, unit string) string {
	if len(v) == 0 {
		return ""
	}
	if len(v) == 1 {
		return strings.TrimSpace(number(v[0]) + " " + unit)
	}
	s := slices.Sorted(slices.Values(v))
	return fmt.Sprintf("%s (%s–%s)", cell([]float64{median(v)}, unit), number(s[0]), number(s[len(s)-1]))
}

func number(v float64) string {
	switch {
	case v == float64(int64(v)):
		return fmt.Sprintf("%d", int64(v))
	case v >= 100:
		return fmt.Sprintf("%.0f", v)
	case v >= 10:
		return fmt.Sprintf("%.1f", v)
	}
	return fmt.Sprintf("%.2f", v)
}

func median(v []float64) float64 {
	if len(v) == 0 {
		return 0
	}
	s := slices.Sorted(slices.Values(v))
	if n := len(s); n%2 == 0 {
		return (s[n/2-1] + s[n/2]) / 2
	}
	return s[len(s)/2]
}

func scale(v []float64, by float64) []float64 {
	out := make([]float64, len(v))
	for i, x := range v {
		out[i] = x * by
	}
	return out
}

// loadAverage is how many processes wanted a CPU of late, of this run and of others:
// what the times beside it are worth. It is empty where it cannot be told.
func loadAverage() string {
	b, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return ""
	}
	if f := strings.Fields(string(b)); len(f) >= 3 {
		return ", load average " + f[1]
	}
	return ""
}

// cpuModel names the processor, for the record beside the figures.
func cpuModel() string {
	b, err := os.ReadFile("/proc/cpuinfo")
	if err != nil {
		return "unknown processor"
	}
	for line := range strings.SplitSeq(string(b), "\n") {
		if name, ok := strings.CutPrefix(line, "model name"); ok {
			return strings.TrimLeft(name, "\t: ")
		}
	}
	return "unknown processor"
}
