package ci_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testmode"
)

func TestChecks_FailWithoutGitOrItsHistory(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	for _, program := range []string{"bash", "make", "git"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip(err)
		}
	}
	repository, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	source := filepath.Join(t.TempDir(), "source")
	if err := os.Mkdir(source, 0o700); err != nil {
		t.Fatal(err)
	}
	shell := func(command string) (string, error) {
		cmd := exec.CommandContext(t.Context(), "bash", "-c", command)
		cmd.Dir = source
		// Without the variables of an outer make or git hook.
		cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "REPOSITORY=" + repository}
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	passes := func(command string) {
		t.Helper()
		if out, err := shell(command); err != nil {
			t.Fatalf("%s: %v\n%s", command, err, out)
		}
	}
	fails := func(want string, commands ...string) {
		t.Helper()
		for _, command := range commands {
			if out, err := shell(command); err == nil || !strings.Contains(out, want) {
				t.Errorf("%s: got %v, want a failure with %q:\n%s", command, err, want, out)
			}
		}
	}
	needHistory := []string{"make lint", "make apidiff", "make proto-breaking", "make chart", "make previous-release", "scripts/affected.sh . main"}

	passes(`cp -R "$REPOSITORY"/{Makefile,go.mod,.golangci.yml,mk,scripts,packaging} .`)
	passes(`mkdir -p internal/release && cp "$REPOSITORY"/internal/release/release.go internal/release`)
	fails("needs a git clone", needHistory...)
	fails("needs a git clone", "scripts/vet.sh", "make workflow-lint", "make vet-platforms", "make timed", "make fuzz")
	fails("make release VERSION=", "make release")
	fails("is not a version", "make release VERSION=latest")

	passes("git init ..")
	fails("needs a git clone", "scripts/vet.sh")
	passes("git init")
	fails("needs a git clone", "scripts/vet.sh")

	passes("git add . && scripts/need-git.sh")
	fails("needs the commit", needHistory...)
}
