package main

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

func TestReport_ReplacesOnlyItsTable(t *testing.T) {
	r := &report{}
	r.row("B8", "Latency", "ms", []float64{3, 1, 2}, nil, []float64{4})
	r.gate("B8", "held", 1, 2)
	r.gate("B9", "of another table", 3, 2)
	r.suffix = " (mutual TLS)"
	r.row("B8", "Latency", "ms", []float64{5}, nil, nil)
	r.gate("B8", "ms", 5, 4)

	const other = "<!-- table B9 -->\nkept\n<!-- end -->\n"
	got, err := replaceTable("Text.\n<!-- table B8 -->\nold\n<!-- end -->\n"+other, "B8", r.markdown(r.tables[0], "Today."))
	want := `Text.
<!-- table B8 -->
| | muster | etcd |
| --- | --- | --- |
| Latency | 2 ms (1–3) | 4 ms |
| Latency (mutual TLS) | 5 ms |  |

Today.
<!-- end -->
` + other
	if err != nil || got != want {
		t.Errorf("got %v\n%s", err, got)
	}
	if got := r.gates[0].outcome() + "\n" + r.gates[2].outcome(); got != "B8 target: held ≤ 2; measured 1\nB8 target: ms (mutual TLS) ≤ 4; measured 5, MISSED" {
		t.Errorf("the targets are printed as\n%s", got)
	}
	if _, err := replaceTable(other, "B8", ""); err == nil {
		t.Error("a table without a place in the page was accepted")
	}
}

func TestPage_HasAPlaceForEveryTable(t *testing.T) {
	page, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	files, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	tableID := regexp.MustCompile(`report\.\w+\("(\w+)"`)
	for _, file := range files {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range tableID.FindAllSubmatch(source, -1) {
			if _, err := replaceTable(string(page), string(m[1]), ""); err != nil {
				t.Errorf("%s: %v", file, err)
			}
		}
	}
}
