package muster_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

func TestPackage_VersionsSortLikeTheirCommits(t *testing.T) {
	if _, err := exec.LookPath("dpkg"); err != nil {
		t.Skip("needs dpkg")
	}
	script, err := os.ReadFile("packaging/deb/version.sh") // read here, so that a change invalidates the cached result
	if err != nil {
		t.Fatal(err)
	}
	previous := "0~git20261231.1bc0432"
	for _, c := range []struct{ described, want string }{
		{"v0.4.9", "0.4.9"},
		{"v0.5.0-beta-2", "0.5.0~beta-2"},
		{"v0.5.0-rc.1", "0.5.0~rc.1"},
		{"v0.5.0-rc.1-3-g1bc0432", "0.5.0~rc.1-3-g1bc0432"},
		{"v0.5.0-rc.2", "0.5.0~rc.2"},
		{"v0.5.0-rc.10", "0.5.0~rc.10"},
		{"v0.5.0", "0.5.0"},
		{"v0.5.0-dirty", "0.5.0-dirty"},
		{"v0.5.0-3-g1bc0432", "0.5.0-3-g1bc0432"},
		{"v0.5.0-12-g1bc0432-dirty", "0.5.0-12-g1bc0432-dirty"},
		{"v0.5.1-rc.1", "0.5.1~rc.1"},
	} {
		out, err := exec.CommandContext(t.Context(), "bash", "-c", string(script), "version.sh", c.described).CombinedOutput()
		got := strings.TrimSpace(string(out))
		if err != nil || got != c.want {
			t.Fatalf("%s has the version %q (%v), want %s", c.described, got, err, c.want)
		}
		if err := exec.CommandContext(t.Context(), "dpkg", "--compare-versions", previous, "lt", got).Run(); err != nil {
			t.Errorf("%s does not sort below %s: %v", previous, got, err)
		}
		previous = got
	}
}
