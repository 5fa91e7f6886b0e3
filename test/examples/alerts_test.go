package examples

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

var rewrite = flag.Bool("rewrite", false, "write the annotations of examples/alerts.yaml")

const (
	alertRules  = examples + "/alerts.yaml"
	runbookPage = "docs/on-call/alerts.md"
	runbookURL  = "https://github.com/musterhq/muster/blob/main/" + runbookPage
)

var (
	annotations  = regexp.MustCompile(`(?m)^ {8}annotations:\n(?: {10}.*\n)*`)
	alertRule    = regexp.MustCompile(`(?m)^ {6}- alert: (\w+)\n(?: {8}.*\n)*`)
	runbookEntry = regexp.MustCompile(`(?m)^### (Muster\w+)\n\n(.*?\.)(?: |$)`)
	markdownLink = regexp.MustCompile(`\[(.*?)\]\(.*?\)`)
)

// summaries returns the first sentence of each alert's entry in the runbook, as plain text.
func summaries(t *testing.T) map[string]string {
	t.Helper()
	all := map[string]string{}
	for _, m := range runbookEntry.FindAllStringSubmatch(readText(t, "../../"+runbookPage), -1) {
		all[m[1]] = strings.ReplaceAll(markdownLink.ReplaceAllString(m[2], "$1"), "`", "")
	}
	return all
}

func TestAlerts_AnnotationsAreCurrent(t *testing.T) {
	have, summary := readText(t, alertRules), summaries(t)
	want := alertRule.ReplaceAllStringFunc(annotations.ReplaceAllString(have, ""), func(rule string) string {
		name := alertRule.FindStringSubmatch(rule)[1]
		return fmt.Sprintf("%s        annotations:\n          summary: %q\n          runbook_url: %s#%s\n", rule, summary[name], runbookURL, strings.ToLower(name))
	})
	if *rewrite {
		if err := os.WriteFile(alertRules, []byte(want), 0o600); err != nil {
			t.Fatal(err)
		}
	} else if have != want {
		t.Errorf("the annotations of examples/alerts.yaml are not those of %s: run make generate", runbookPage)
	}
}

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
			Rules []struct {
				Alert, Expr string
				Annotations map[string]string
			}
		}
	}
	if err := yaml.Unmarshal(read(examples, "alerts.yaml"), &rules); err != nil {
		t.Fatal(err)
	}
	explained := summaries(t)
	for _, g := range rules.Groups {
		for _, r := range g.Rules {
			for _, metric := range regexp.MustCompile(`muster_\w+`).FindAllString(r.Expr, -1) {
				if !regexp.MustCompile("(?m)^\\| `" + metric + "` \\|").Match(metrics) {
					t.Errorf("%s is of %s, which no page lists", r.Alert, metric)
				}
			}
			if explained[r.Alert] == "" {
				t.Errorf("docs/on-call/alerts.md does not say what %s means", r.Alert)
			}
			if r.Annotations["summary"] == "" || r.Annotations["runbook_url"] == "" {
				t.Errorf("%s lacks a summary or a link to its runbook", r.Alert)
			}
			delete(explained, r.Alert)
		}
	}
	for alert := range explained {
		t.Errorf("examples/alerts.yaml lacks %s", alert)
	}
}
