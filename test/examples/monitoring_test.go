package examples

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const alertTests = "testdata/alerts_test.yaml"

func readText(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// dashboardQueries returns the queries of all panels, with values for Grafana's variables.
func dashboardQueries(t *testing.T) (queries []string) {
	t.Helper()
	files, _ := filepath.Glob(filepath.Join(examples, "grafana", "*.json"))
	variables := strings.NewReplacer("$job", "muster", "$group", ".*", "$instance", ".*", "$service", ".*", "$__rate_interval", "1m")
	for _, file := range files {
		var dashboard struct {
			Panels []struct{ Targets []struct{ Expr string } }
		}
		if err := json.Unmarshal([]byte(readText(t, file)), &dashboard); err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		for _, p := range dashboard.Panels {
			for _, target := range p.Targets {
				queries = append(queries, variables.Replace(target.Expr))
			}
		}
	}
	if len(queries) == 0 {
		t.Fatal("found no dashboard")
	}
	return queries
}

// The tests of the server and the relay check that this page lists exactly what is exported.
func TestDashboards_UseDocumentedMetrics(t *testing.T) {
	documented := readText(t, "../../docs/reference/metrics.md")
	for _, query := range dashboardQueries(t) {
		for _, metric := range regexp.MustCompile(`muster_\w+`).FindAllString(query, -1) {
			if !strings.Contains(documented, "\n| `"+strings.TrimSuffix(metric, "_bucket")+"` |") {
				t.Errorf("no page lists %s, which this query uses: %s", metric, query)
			}
		}
	}
}

func TestAlerts_EachHasATest(t *testing.T) {
	tests := readText(t, alertTests)
	for _, m := range regexp.MustCompile(`- alert: (\w+)`).FindAllStringSubmatch(readText(t, alertRules), -1) {
		if !strings.Contains(tests, "alertname: "+m[1]+",") {
			t.Errorf("%s has no test of %s", alertTests, m[1])
		}
	}
}

func TestPromtool_AcceptsRulesAndQueries(t *testing.T) {
	promtool := os.Getenv("MUSTER_PROMTOOL")
	if promtool == "" {
		t.Skip("MUSTER_PROMTOOL is not set; run make alerts")
	}
	rules := []byte("groups:\n  - name: dashboards\n    rules:\n")
	for i, query := range dashboardQueries(t) {
		rules = fmt.Appendf(rules, "      - {record: query%d, expr: %q}\n", i, query)
	}
	dir, shipped := t.TempDir(), readText(t, alertRules)
	for name, text := range map[string]string{
		"queries.yaml": string(rules), "shipped.yaml": shipped, "tests.yaml": readText(t, alertTests),
		"alerts.yaml": annotations.ReplaceAllString(shipped, ""), // else each test would have to repeat them
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, args := range [][]string{{"check", "rules", "queries.yaml", "shipped.yaml"}, {"test", "rules", "tests.yaml"}} {
		cmd := exec.CommandContext(t.Context(), promtool, args...)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
		}
	}
}
