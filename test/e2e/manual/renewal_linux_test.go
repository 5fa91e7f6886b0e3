//go:build e2e

package manual

import (
	"os"
	"path/filepath"
	"testing"
)

// TestCluster_RenewsCertificates creates the cluster of docs/operate/servers.md with short-lived certificates.
// Envoy must serve every request, and still receive changes after the first certificates have expired.
func TestCluster_RenewsCertificates(t *testing.T) {
	t.Parallel()
	s, p := startShell(t), clusterPage()
	if !s.hasEnvoy {
		t.Fatal("there is no Envoy: run this test with make e2e")
	}
	s.must("export MUSTER_CERTIFICATE_LIFETIME=20s")
	for _, c := range p.commands(t) {
		if c.section == "## A cluster without systemd" {
			p.follow(s, c)
		}
	}
	respond := func(body string) {
		s.must(`echo 'routes: [{id: probe, uris: [/probe], plugins: {mocking: {response_example: ` + body + `}}}]' | muster apply -g shop -f -`)
		s.until("curl -fsS http://127.0.0.1:9080/probe | grep " + body)
	}
	respond("before")

	// A certificate is renewed halfway through its life, so the first has expired when there is a third.
	seen := map[string]map[string]bool{"a": {}, "b": {}, "c": {}, "north": {}, "gw-1": {}}
	s.eventually("two renewals of every certificate", func() bool {
		s.must("curl -fsS http://127.0.0.1:9080/probe")
		done := true
		for dir, certificates := range seen {
			pem, err := os.ReadFile(filepath.Join(s.home, dir, "tls", "identity.pem"))
			if err != nil {
				t.Fatal(err)
			}
			certificates[string(pem)] = true
			done = done && len(certificates) >= 3
		}
		return done
	})
	respond("after")
	s.until(`[ "$(muster cluster peers | grep -c READY)" = 3 ]`)
}
