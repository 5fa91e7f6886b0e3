package cmdline

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/resource"
)

// Print writes data to stdout in the chosen form. data is an API message, a
// slice of them, or a value with JSON tags; fill makes its table.
func (a *App) Print(data any, fill func(*Table)) error {
	if a.Output == "table" || a.Output == "" {
		t := &Table{Colour: a.Env.Colour()}
		fill(t)
		return t.Flush(a.Env.Stdout)
	}
	raw, err := encode(data)
	if err != nil {
		return fmt.Errorf("encode the output: %w", err)
	}
	if a.Output == "yaml" {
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
	_, err = a.Env.Stdout.Write(raw)
	return err
}

// Messages converts a slice of messages for [App.Print].
func Messages[M proto.Message](ms []M) []proto.Message {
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
		return MessageJSON(d)
	case []proto.Message:
		var b bytes.Buffer
		b.WriteByte('[')
		for i, m := range d {
			if i > 0 {
				b.WriteByte(',')
			}
			one, err := MessageJSON(m)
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

// Say writes a message to stderr; data goes to stdout.
func (a *App) Say(format string, args ...any) {
	if a.jsonLog != nil {
		a.jsonLog.Info(fmt.Sprintf(format, args...)) //nolint:sloglint // the message is the one that a terminal would show
		return
	}
	fmt.Fprintln(a.Env.Stderr, Shown(fmt.Sprintf(format, args...)))
}

// Watch repeats show until ctx ends. On a terminal each output replaces the one before.
func (a *App) Watch(ctx context.Context, every time.Duration, show func() error) error {
	out, talk := a.Env.Stdout, a.Env.Stderr
	defer func() { a.Env.Stdout, a.Env.Stderr = out, talk }()
	tick := time.NewTicker(every)
	defer tick.Stop()
	for {
		var now, said bytes.Buffer
		a.Env.Stdout, a.Env.Stderr = &now, &said
		if err := show(); err != nil {
			return err
		}
		text := said.String() + now.String()
		if a.Env.StdoutTTY {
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

// PrintProblems writes each problem as `routes.yaml:14:9: path: message (hint)`,
// followed by the text it is about. names may be nil.
func PrintProblems(w io.Writer, ps resource.Problems, names display.Namer) {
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
		fmt.Fprintln(w, names.In(b.String()))
		if excerpt := strings.Trim(p.Excerpt, "\n"); excerpt != "" {
			fmt.Fprintln(w, excerpt)
		}
	}
}

// Shown replaces control characters, with which data planes and editors of a group could otherwise
// manipulate the terminal.
func Shown(s string) string {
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

// ShortDuration formats a duration briefly: 850ms, 3s, 12m, 5h, 3d.
func ShortDuration(d time.Duration) string {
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

// ExactDuration formats a duration without trailing zero units: 24h.
func ExactDuration(d time.Duration) string {
	s := d.String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}

// Plural returns 1 route, 2 routes.
func Plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// ShellQuote quotes a word for a POSIX shell, if it needs quotes.
func ShellQuote(s string) string {
	safe := func(r rune) bool {
		return (r >= 'a' && r <= 'z') || (r >= 'A' && r <= 'Z') || (r >= '0' && r <= '9') || strings.ContainsRune("-_./:=@,+", r)
	}
	if s != "" && strings.IndexFunc(s, func(r rune) bool { return !safe(r) }) < 0 {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

// OrDash returns s, or "-" if it is empty.
func OrDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}
