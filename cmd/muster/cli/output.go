package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/resource"
)

// print writes data to stdout in the chosen form. data is an API message, a
// slice of them, or a value with JSON tags; fill makes its table.
func (a *app) print(data any, fill func(*table)) error {
	if a.output == "table" || a.output == "" {
		t := &table{colour: a.env.colour()}
		fill(t)
		return t.flush(a.env.Stdout)
	}
	raw, err := encode(data)
	if err != nil {
		return fmt.Errorf("encode the output: %w", err)
	}
	if a.output == "yaml" {
		if raw, err = resource.JSONToYAML(raw); err != nil {
			return fmt.Errorf("encode the output: %w", err)
		}
	} else {
		var indented bytes.Buffer
		if err := json.Indent(&indented, raw, "", "  "); err != nil {
			return fmt.Errorf("encode the output: %w", err)
		}
		indented.WriteByte('\n')
		raw = indented.Bytes()
	}
	_, err = a.env.Stdout.Write(raw)
	return err
}

// messages converts a slice of messages for print.
func messages[M proto.Message](ms []M) []proto.Message {
	out := make([]proto.Message, len(ms))
	for i, m := range ms {
		out[i] = m
	}
	return out
}

// encode returns data as compact JSON; see [App.Print].
func encode(data any) ([]byte, error) {
	switch d := data.(type) {
	case proto.Message:
		return messageJSON(d)
	case []proto.Message:
		var b bytes.Buffer
		b.WriteByte('[')
		for i, m := range d {
			if i > 0 {
				b.WriteByte(',')
			}
			one, err := messageJSON(m)
			if err != nil {
				return nil, err
			}
			b.Write(one)
		}
		b.WriteByte(']')
		return b.Bytes(), nil
	default:
		return json.Marshal(d)
	}
}

// say writes a message to stderr; data goes to stdout.
func (a *app) say(format string, args ...any) {
	if a.jsonLog != nil {
		a.jsonLog.Info(fmt.Sprintf(format, args...))
		return
	}
	fmt.Fprintln(a.env.Stderr, shown(fmt.Sprintf(format, args...)))
}

// watch repeats show until ctx ends. On a terminal each output replaces the one before.
func (a *app) watch(ctx context.Context, every time.Duration, show func() error) error {
	out, talk := a.env.Stdout, a.env.Stderr
	defer func() { a.env.Stdout, a.env.Stderr = out, talk }()
	tick := time.NewTicker(every)
	defer tick.Stop()
	for {
		var now, said bytes.Buffer
		a.env.Stdout, a.env.Stderr = &now, &said
		if err := show(); err != nil {
			return err
		}
		text := said.String() + now.String()
		if a.env.StdoutTTY {
			text = "\x1b[H\x1b[2J" + text
		}
		if _, err := io.WriteString(out, text); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
	}
}

// shown replaces control characters, with which data planes and editors of a group could otherwise
// manipulate the terminal.
func shown(s string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == '\r':
			return ' '
		case resource.IsUnprintable(r):
			return '�'
		}
		return r
	}, s)
}

// table collects aligned rows and free text.
type table struct {
	colour bool
	lines  []string // cells are separated by tabs; a line without tabs stands alone
	blocks []string // finished blocks of aligned lines
}

// header adds the row of column names.
func (t *table) header(cells ...string) { t.row(cells...) }

// row adds a row. Tabs and line ends inside cells become spaces, other control characters �.
func (t *table) row(cells ...string) {
	for i, c := range cells {
		cells[i] = strings.Map(func(r rune) rune {
			switch r {
			case '\t', '\n', '\r':
				return ' '
			}
			return r
		}, shown(c))
	}
	t.lines = append(t.lines, strings.Join(cells, "\t"))
}

// text ends the block of rows and adds lines that are not aligned.
func (t *table) text(format string, args ...any) {
	t.endBlock()
	t.blocks = append(t.blocks, shown(fmt.Sprintf(format, args...))+"\n")
}

func (t *table) endBlock() {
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

// flush writes the table.
func (t *table) flush(w io.Writer) error {
	t.endBlock()
	_, err := colours.WriteString(w, strings.Join(t.blocks, ""))
	return err
}

// In a table each colour is one noncharacter until it is written: coloured cells stay aligned, and
// all other escape sequences are removed.
const (
	plain  = "\ufdd0"
	red    = "\ufdd1"
	green  = "\ufdd2"
	yellow = "\ufdd3"
	reset  = "\ufdd4"
)

var colours = strings.NewReplacer(plain, "\x1b[39m", red, "\x1b[31m", green, "\x1b[32m", yellow, "\x1b[33m", reset, "\x1b[0m")

// paint colours s, if the output is in colour.
func (t *table) paint(colour, s string) string {
	if !t.colour {
		return s
	}
	return colour + s + reset
}

// shortDuration formats a duration briefly: 850ms, 3s, 12m, 5h, 3d.
func shortDuration(d time.Duration) string {
	switch {
	case d < 0:
		return "0s"
	case d < time.Second:
		return d.Round(time.Millisecond).String()
	case d < time.Minute:
		return fmt.Sprintf("%ds", int(d.Seconds()))
	case d < time.Hour:
		return fmt.Sprintf("%dm", int(d.Minutes()))
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh", int(d.Hours()))
	default:
		return fmt.Sprintf("%dd", int(d.Hours()/24))
	}
}

// plural returns 1 route, 2 routes.
func plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// shellQuote quotes a word for a POSIX shell, if it needs quotes.
func shellQuote(s string) string {
	safe := func(r rune) bool {
		return r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || strings.ContainsRune("-_./:=@,+", r)
	}
	if s != "" && strings.IndexFunc(s, func(r rune) bool { return !safe(r) }) < 0 {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

// orDash returns s, or "-" if it is empty.
func orDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

// printProblems writes each problem as `routes.yaml:14:9: path: message (hint)`,
// followed by the text it is about.
func printProblems(w io.Writer, ps resource.Problems) {
	for _, p := range ps {
		var b strings.Builder
		switch {
		case p.Line > 0:
			fmt.Fprintf(&b, "%s:%d:%d: ", p.File, p.Line, p.Column)
		case p.File != "":
			fmt.Fprintf(&b, "%s: ", p.File)
		case p.Object != (resource.Key{}):
			fmt.Fprintf(&b, "%s: ", p.Object)
		}
		if p.Warning {
			b.WriteString("warning: ")
		}
		if p.Path != "" {
			fmt.Fprintf(&b, "%s: ", p.Path)
		}
		b.WriteString(p.Message)
		if p.Hint != "" {
			fmt.Fprintf(&b, " (%s)", p.Hint)
		}
		fmt.Fprintln(w, b.String())
		if excerpt := strings.Trim(p.Excerpt, "\n"); excerpt != "" {
			fmt.Fprintln(w, excerpt)
		}
	}
}
