package relay

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

func TestMetrics_AreDocumented(t *testing.T) {
	doc, err := os.ReadFile("../docs/reference/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	registry := newMetrics().registry
	registry.MustRegister(upstreamAttended(nil), behindUpstream(nil), behindOnDisk(nil))
	descs := make(chan *prometheus.Desc)
	go func() {
		defer close(descs)
		registry.Describe(descs)
	}()
	name := regexp.MustCompile(`fqName: "(muster_relay_[a-z_]+)"`)
	there := 0
	for d := range descs {
		if m := name.FindStringSubmatch(d.String()); m != nil {
			there++
			if !strings.Contains(string(doc), "| `"+m[1]+"` |") {
				t.Errorf("docs/reference/metrics.md lacks %s", m[1])
			}
		}
	}
	if n := strings.Count(string(doc), "| `muster_relay_"); n != there {
		t.Errorf("docs/reference/metrics.md tells of %d metrics, a relay has %d", n, there)
	}
}
