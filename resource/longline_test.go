package resource

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
)

// allocatedBy returns the bytes that a function allocates.
func allocatedBy(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// copies joins n copies of a text, in which # stands for the number of the copy.
func copies(n int, text, separator string) string {
	all := make([]string, n)
	for i := range all {
		all[i] = strings.ReplaceAll(text, "#", fmt.Sprint(i))
	}
	return strings.Join(all, separator)
}

func TestProblems_AllocateNoMoreOnOneLine(t *testing.T) {
	text := `{"routes": [` + copies(1000, `{"id": "r#", "name": "café", "uri": "/r#", "upstream": {"nodes": {"127.0.0.1:80": 1}}, "team": "shop"}`, ",\n") + `]}`
	cost := func(text string) uint64 {
		return allocatedBy(func() {
			_, problems := Decoder{All: true}.File("f", []byte(text))
			if len(problems) != 1000 || !strings.Contains(problems[999].Excerpt, `"team": ***`) {
				t.Fatalf("%d problems, the last at\n%s", len(problems), problems[len(problems)-1].Excerpt)
			}
		})
	}
	if many, one := cost(text), cost(strings.ReplaceAll(text, "\n", " ")); one > many*12/10 {
		t.Errorf("%d bytes on one line, %d with line breaks", one, many)
	}
}

func TestOddBlanks_ReadsOnlyTheStartOfALine(t *testing.T) {
	line := strings.NewReader(`- id: r, ` + strings.Repeat("a", 1000))
	oddBlanks.FindReaderSubmatchIndex(line)
	if read := line.Size() - int64(line.Len()); read > 20 {
		t.Errorf("read %d bytes", read)
	}
}

func TestExcerpt_OfALongLine(t *testing.T) {
	// Wherever a window cuts a secret, not even its punctuation shows.
	for length := 100; length < 300; length++ {
		secret := strings.Repeat("é:[", length)[:4*length-length%3]
		text := `{/* é */ "ssls": [{"id": "a", "key": "` + secret + `", "wrong": 1, "keys": ["` + secret + `"]}]}`
		_, problems := DecodeFile("f", []byte(text))
		shown, caret, _ := strings.Cut(problems[0].Excerpt, "\n")
		if !strings.HasPrefix(shown[len(caret)-1:], `"wrong": ***`) || strings.Contains(shown, "é") || strings.Contains(shown, ":[") || strings.Contains(shown, "[***:") {
			t.Fatalf("with a secret of %d bytes:\n%s", len(secret), problems[0].Excerpt)
		}
	}
}

func TestLocate_AmongManyParts(t *testing.T) {
	file, _ := DecodeFile("f", []byte("routes:\n- id: r\n  uris:\n"+copies(100, "  - /#", "\n")))
	for path, want := range map[string]int{"uris[0]": 4, "uris[99]": 103, "uris[100]": 3} {
		if _, line, _, _, _ := file.Positions.At(KeyOf(file.Resources[0]), path); line != want {
			t.Errorf("%s is at line %d, want %d", path, line, want)
		}
	}
}
