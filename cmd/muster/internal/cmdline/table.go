package cmdline

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
)

// Table collects aligned rows and free text.
type Table struct {
	Colour bool
	lines  []string // cells are separated by tabs; a line without tabs stands alone
	blocks []string // finished blocks of aligned lines
}

// Header adds the row of column names.
func (t *Table) Header(cells ...string) { t.Row(cells...) }

// Row adds a row. Tabs and line ends inside cells become spaces, other control characters �.
func (t *Table) Row(cells ...string) {
	for i, c := range cells {
		cells[i] = strings.Map(func(r rune) rune {
			switch r {
			case '\t', '\n', '\r':
				return ' '
			}
			return r
		}, Shown(c))
	}
	t.lines = append(t.lines, strings.Join(cells, "\t"))
}

// Text ends the block of rows and adds lines that are not aligned.
func (t *Table) Text(format string, args ...any) {
	t.endBlock()
	t.blocks = append(t.blocks, Shown(fmt.Sprintf(format, args...))+"\n")
}

func (t *Table) endBlock() {
	if len(t.lines) == 0 {
		return
	}
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	for _, l := range t.lines {
		fmt.Fprintln(w, l)
	}
	_ = w.Flush() // a strings.Builder does not fail
	for line := range strings.Lines(b.String()) {
		t.blocks = append(t.blocks, strings.TrimRight(line, " \n")+"\n")
	}
	t.lines = nil
}

// Flush writes the table.
func (t *Table) Flush(w io.Writer) error {
	t.endBlock()
	_, err := colours.WriteString(w, strings.Join(t.blocks, ""))
	return err
}

// In a table each colour is one noncharacter until it is written: coloured cells stay aligned, and
// all other escape sequences are removed.
const (
	Plain  = "\ufdd0"
	Red    = "\ufdd1"
	Green  = "\ufdd2"
	Yellow = "\ufdd3"
	reset  = "\ufdd4"
)

var colours = strings.NewReplacer(Plain, "\x1b[39m", Red, "\x1b[31m", Green, "\x1b[32m", Yellow, "\x1b[33m", reset, "\x1b[0m")

// Paint colours s, if the output is in colour.
func (t *Table) Paint(colour, s string) string {
	if !t.Colour {
		return s
	}
	return colour + s + reset
}
