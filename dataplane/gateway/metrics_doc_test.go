package gateway

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestOwnMetrics_AreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	families, err := newLab(t).gw.gatherMetrics()
	if err != nil {
		t.Fatal(err)
	}
	var documented, exported []string
	for _, row := range regexp.MustCompile("(?m)^\\| `(muster_gateway_\\w+)` \\|").FindAllSubmatch(page, -1) {
		documented = append(documented, string(row[1]))
	}
	for _, f := range families {
		if strings.HasPrefix(f.GetName(), "muster_gateway_") {
			exported = append(exported, f.GetName())
		}
	}
	slices.Sort(documented)
	if !slices.Equal(documented, exported) {
		t.Errorf("docs/reference/metrics.md lists\n%v\nand a gateway exports\n%v", documented, exported)
	}
}
