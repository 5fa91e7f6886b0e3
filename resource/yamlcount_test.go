package resource

import (
	"bytes"
	"errors"
	"io"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/musterhq/muster/internal/testseed"
)

// parsedValues returns the values that the parser makes of a text. ok is false if muster refuses the text anyway.
func parsedValues(text string) (values int, ok bool) {
	if _, failure := parseDocuments([]byte(text), true); failure != nil {
		return 0, false
	}
	var count func(n *yaml.Node)
	count = func(n *yaml.Node) {
		values++
		for i, part := range n.Content {
			if n.Kind != yaml.MappingNode || i%2 == 1 {
				count(part)
			}
		}
	}
	for decoder := yaml.NewDecoder(strings.NewReader(text)); ; {
		var read yaml.Node
		if err := decoder.Decode(&read); err != nil {
			return values, errors.Is(err, io.EOF)
		}
		if root := read.Content[0]; !isAbsent(root) || root.Anchor != "" {
			count(root)
		}
	}
}

func TestCountValues_SkipsSeparatorsInText(t *testing.T) {
	for text, want := range map[string]int{
		"":                                    0,
		"# a, b: [c]\n\n\n":                   0,
		"a, b, c":                             1,
		"[1, 2, 3,]":                          4,
		"{a, b, c}":                           4,
		`{"a":1,"b":[{},[]]}`:                 5,
		"[a: b, c]":                           4,
		"a: 'x, ''y'': [z'\nb: \"\\\", [\"":   3,
		"a: |\n  - x\n  y: [z\nb: 1":          3,
		"- a: >2\n     x: y\n    - z\n  b: 1": 4,
		"a: it\n  'goes on\n  - here\nb: [1]": 4,
		"a: &x [1, 2]\nb: *x":                 5,
		"? a\n: 1\n? b":                       3,
		"-\n-\n- - 1":                         5,
		"a: 1\n---\nb: 2\n...\n":              4,
	} {
		parsed, ok := parsedValues(text)
		if got, _ := countValues([]byte(text), math.MaxInt); got != want || parsed != want || !ok {
			t.Errorf("%q: counted %d and parsed %d (%v), want %d", text, got, parsed, ok, want)
		}
	}
}

// Too high a count would refuse a valid file, and too low a one let the parser take any memory.
func TestCountValues_AgreesWithTheParser(t *testing.T) {
	pieces := []string{
		"a", "b c", "1", "é", "k: ", "k:", ": ", ":", "- ", "-", "? ", ",", ", ", "[", "]", "{", "}", "[x]", "{x: y}", "'", `"`, "'q'", `"q"`, `\`,
		" ", "\t", "\n", "\n", "\n ", "\n  ", "\n    ", "\n- ", "\nk: ", "\n  k: ", "\n  - ", " #", "#", "|", "|\n  ", ">-\n ", "|1\n  ", "&x ", "*x", "!!str ", "\n---\n", "--- ", "\n...\n", "%",
	}
	random := rand.New(rand.NewPCG(testseed.Value(), 0))
	for accepted := 0; accepted < 5000; {
		var text bytes.Buffer
		for range 1 + random.IntN(12) {
			text.WriteString(pieces[random.IntN(len(pieces))])
		}
		got, _ := countValues(text.Bytes(), math.MaxInt)
		if readAll(bytes.NewReader(text.Bytes())) != nil {
			continue
		}
		if want, ok := parsedValues(text.String()); ok {
			accepted++
			if got != want {
				t.Fatalf("%q: counted %d, parsed %d", text.String(), got, want)
			}
		}
	}
}
