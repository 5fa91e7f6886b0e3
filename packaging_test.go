package muster_test

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/musterhq/muster/internal/testmode"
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

func TestNotices_CoverEveryLinkedModule(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), "packaging/notices.sh")
	cmd.Stderr = t.Output()
	notices, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		`The Go standard library .*: LICENSE`,
		`github.com/hashicorp/raft v\S+: LICENSE`,
		`k8s.io/client-go v\S+: LICENSE`, // only in muster-ingress
		`google.golang.org/grpc v\S+: NOTICE`,
		`github.com/go-jose/go-jose/v4/json v\S+: LICENSE`, // in a subdirectory
		`The muster console includes`,
	} {
		if !regexp.MustCompile(want).Match(notices) {
			t.Errorf("the notices lack %s", want)
		}
	}
}

func TestNotices_FailForAModuleWithoutALicence(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	dir := t.TempDir()
	err := os.CopyFS(dir, fstest.MapFS{
		"go.mod":          {Data: []byte("module " + module + "/program\nrequire example.com/bare v1.0.0\nreplace example.com/bare => ./bare\ngo 1.26\n")},
		"main.go":         {Data: []byte("package main\nimport _ \"example.com/bare\"\n")},
		"bare/go.mod":     {Data: []byte("module example.com/bare\n")},
		"bare/license.go": {Data: []byte("package bare\n")},
		"bare/NOTICE":     {Data: []byte("A notice is no licence.\n")},
	})
	if err != nil {
		t.Fatal(err)
	}
	out, err := exec.CommandContext(t.Context(), "packaging/notices.sh", dir).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "example.com/bare has no licence file") {
		t.Errorf("got %v:\n%s", err, out)
	}
}
