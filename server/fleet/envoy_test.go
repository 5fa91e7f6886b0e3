package fleet

import "testing"

func TestVulnerabilities(t *testing.T) {
	for agent, to := range map[string]string{
		"envoy/1.37.6": "1.39.1", "envoy/1.38.3": "1.38.4", "envoy/1.38.4": "",
		"envoy/1.39.0": "1.39.1", "envoy/1.39.1": "", "envoy/1.40.0": "", "envoy/2.0.0": "", "envoy": "", "envoy/dev": "", "muster-gateway/0.1.0": "",
	} {
		want := 0
		if to != "" {
			want = 1
		}
		got := vulnerabilities(agent)
		if len(got) != want || want == 1 && got[0][len(got[0])-len(to+" or newer"):] != to+" or newer" {
			t.Errorf("%s: %q, want an upgrade to %q", agent, got, to)
		}
	}
}
