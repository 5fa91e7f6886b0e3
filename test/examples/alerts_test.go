package examples

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"go.yaml.in/yaml/v3"
)

func TestEveryAlertIsOfDocumentedMetricsAndExplained(t *testing.T) {
	read := func(path ...string) []byte {
		t.Helper()
		text, err := os.ReadFile(filepath.Join(path...))
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	metrics := read("../../docs/reference/metrics.md")
	var rules struct {
		Groups []struct {
			Rules []struct{ Alert, Expr string }
		}
	}
	if err := yaml.Unmarshal(read(examples, "alerts.yaml"), &rules); err != nil {
		t.Fatal(err)
	}
	explained := map[string]bool{}
	for _, m := range regexp.MustCompile("(?m)^\\| `(Muster[A-Za-z]+)` \\|").FindAllSubmatch(read("../../docs/on-call/alerts.md"), -1) {
		explained[string(m[1])] = true
	}
	for _, g := range rules.Groups {
		for _, r := range g.Rules {
			for _, metric := range regexp.MustCompile(`muster_\w+`).FindAllString(r.Expr, -1) {
				if !regexp.MustCompile("(?m)^\\| `" + metric + "` \\|").Match(metrics) {
					t.Errorf("%s is of %s, which no page lists", r.Alert, metric)
				}
			}
			if !explained[r.Alert] {
				t.Errorf("docs/on-call/alerts.md does not say what %s means", r.Alert)
			}
			delete(explained, r.Alert)
		}
	}
	for alert := range explained {
		t.Errorf("examples/alerts.yaml lacks %s", alert)
	}
}
