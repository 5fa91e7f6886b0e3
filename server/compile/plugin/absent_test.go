package plugin

import (
	"os"
	"slices"
	"strings"
	"testing"
)

func TestUnavailablePlugins_AreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../../docs/plugins.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "\n## Unavailable plugins\n")
	section, _, _ = strings.Cut(section, "\n## ")
	names := slices.Concat(loggers, watchers)
	for _, a := range absent {
		names = append(names, strings.Fields(a.names)...)
	}
	for _, name := range names {
		if !strings.Contains(section, "`"+name+"`") {
			t.Errorf("docs/plugins.md lacks %s: add it to unavailablePlugins in cmd/muster/cli", name)
		}
	}
}
