package daemon

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/cmd/muster/dev"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
)

func TestDevBanner_SuggestsOnlyWhatWorksInTheDirectory(t *testing.T) {
	banner := func(echoAddr string) string {
		var out strings.Builder
		devBanner(&cmdline.App{Env: cmdline.Env{Stdout: &out}}, dev.Info{EchoAddr: echoAddr})
		return out.String()
	}
	t.Chdir("../../../..")
	if got := banner("127.0.0.1:7180"); !strings.Contains(got, "apply -f examples/shop.yaml") {
		t.Errorf("in the repository, the example is missing:\n%s", got)
	}
	if got := banner("127.0.0.1:7280"); strings.Contains(got, "examples/") {
		t.Errorf("the example is suggested without its upstream:\n%s", got)
	}
	t.Chdir(t.TempDir())
	if got := banner("127.0.0.1:7180"); strings.Contains(got, "examples/") || strings.Contains(got, "./cmd/muster") {
		t.Errorf("outside the repository, its files are suggested:\n%s", got)
	}
}
