package manual

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// command is one shell command of a page.
type command struct {
	section string   // the heading above it
	text    string   // without the prompt
	output  []string // the lines that the page shows after it
}

var (
	fence   = regexp.MustCompile("^ *```(.*)$")
	heredoc = regexp.MustCompile(`<<'?(\w+)'?(  # on .*)?$`)
)

// parse returns the commands in the sh and console blocks of a page. Every block must name its
// language, so that commands cannot escape the test.
func parse(page string) ([]command, error) {
	var commands []command
	var section, language string
	lines := strings.Split(page, "\n")
	for i := 0; i < len(lines); i++ {
		line := lines[i]
		text, prompted := strings.CutPrefix(line, "$ ")
		switch m := fence.FindStringSubmatch(line); {
		case m != nil && language != "":
			language = ""
		case m != nil:
			language = m[1]
			if !slices.Contains([]string{"sh", "console", "yaml", "json", "text", "go", "mermaid"}, language) {
				return nil, fmt.Errorf("line %d: unknown block language %q", i+1, language)
			}
		case language == "" && strings.HasPrefix(line, "#"):
			section = line
		case strings.TrimSpace(line) == "":
		case language == "sh", language == "console" && prompted:
			for i+1 < len(lines) && incomplete(text) {
				i++
				text += "\n" + lines[i]
			}
			commands = append(commands, command{section: section, text: text})
		case language == "console" && len(commands) > 0:
			last := &commands[len(commands)-1]
			last.output = append(last.output, line)
		}
	}
	return commands, nil
}

// hosts returns the hosts that a command names in a comment such as "# on a, b"; nil if it has none.
func (c command) hosts() []string {
	if _, list, ok := strings.Cut(c.text, "  # on "); ok {
		list, _, _ = strings.Cut(list, "\n") // a here-document follows
		return strings.Split(list, ", ")
	}
	return nil
}

// incomplete reports whether a command continues on the next line.
func incomplete(text string) bool {
	first, _, _ := strings.Cut(text, "\n")
	if m := heredoc.FindStringSubmatch(first); m != nil {
		return !strings.HasSuffix(text, "\n"+m[1])
	}
	return strings.HasSuffix(text, `\`)
}

// shows reports whether output is what the page shows, ignoring column widths and empty lines.
// "..." stands for any text, or on a line of its own for any lines.
func (c command) shows(output string) bool {
	if len(c.output) == 0 {
		return true
	}
	squeeze := func(line string) string { return strings.Join(strings.Fields(line), " ") + "\n" }
	var pattern, got strings.Builder
	for _, line := range c.output {
		if line = squeeze(line); line == "...\n" {
			pattern.WriteString(`(?:.*\n)*`)
		} else {
			pattern.WriteString(strings.ReplaceAll(regexp.QuoteMeta(line), `\.\.\.`, ".*"))
		}
	}
	for line := range strings.Lines(output) {
		if line = squeeze(line); line != "\n" {
			got.WriteString(line)
		}
	}
	return regexp.MustCompile("^" + pattern.String() + "$").MatchString(got.String())
}

func TestParse(t *testing.T) {
	got, err := parse("## A\n```sh\none \\\n  two\n```\n```yaml\n# no: heading\n```\n```console\n$ cat <<'X'\n$ in\nX\nout\n```\n")
	want := []command{{"## A", "one \\\n  two", nil}, {"## A", "cat <<'X'\n$ in\nX", []string{"out"}}}
	if err != nil || fmt.Sprintf("%q", got) != fmt.Sprintf("%q", want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
	if _, err := parse("```\nmuster get\n```\n"); err == nil {
		t.Error("a block without a language was accepted")
	}
}

func TestCommand_Shows(t *testing.T) {
	c := command{output: []string{"a  r1  ...", "...", "end."}}
	for output, want := range map[string]bool{
		"a r1 now\nend.":              true,
		"a r1 3s ago\n\nx\ny\nend.\n": true,
		"a r2 now\nend.":              false,
		"a r1 now\nend!":              false,
		"a r1 now\nend.\nmore":        false,
	} {
		if got := c.shows(output); got != want {
			t.Errorf("shows(%q) = %v", output, got)
		}
	}
}
