// Package ci_test tests how .ci/steps.sh reruns and reports failures, with real make and go on small modules.
package ci_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testmode"
)

const makefile = `
unit:
	$(GO) test -count 1 -vet off $(FLAGS) $(or $(PACKAGES),./...)
killed:
	@test -n "$(PACKAGES)" || { printf 'FAIL\nFAIL\texample.com/m/p0\t0.1s\n'; kill -9 $$$$; }
lint:
	@echo "a.go:1: a finding"; false
seeded:
	@echo "with $$MUSTER_TEST_SEED"; false
send:
	@echo >pipe
receive:
	@cat pipe
fetch:
	@echo >>tries; test $$(wc -l <tries) -ge 2
`

// header starts each package. first reports whether the package runs for the first time.
const header = `package p
import ("os"; "testing"; "time")
var _, _ = testing.Short, time.Sleep
func first() bool { return os.Mkdir("ran", 0o700) == nil }
`

const (
	passes    = `func TestPasses(t *testing.T) {}` + "\n"
	fails     = `func TestAlways(t *testing.T) { t.Output().Write([]byte("a log line\n")); t.Error("it is wrong"); t.Error("more") }` + "\n"
	failsOnce = `func TestOnce(t *testing.T) { t.Run("sub", func(t *testing.T) { if first() { t.Fatal("by chance:\nthe reason") } }) }` + "\n"

	failedLine = `^FAILED example.com/m/p0 TestAlways: p_test.go:\d+: it is wrong$`
	flakyLine  = `^FLAKY example.com/m/p\d TestOnce/sub: p_test.go:\d+: by chance: the reason$`
)

func TestSteps(t *testing.T) {
	testmode.SkipIfShort(t)
	for name, c := range map[string]struct {
		steps    string
		packages []string
		passes   bool
		reruns   int
		want     []string // patterns of lines among the last 60
	}{
		"no failure": {
			steps: "reruns=5; test_step unit", packages: []string{passes}, passes: true,
			want: []string{`^ok +\d+ s  unit$`},
		},
		"the seed reaches the steps and the summary": {
			steps: "seed 7; step seeded", packages: []string{passes},
			want: []string{`^seed +MUSTER_TEST_SEED=7$`, `^FAILED seeded: with 7$`},
		},
		"a flaky test passes and is named": {
			steps: "reruns=5; test_step unit", packages: []string{passes, failsOnce}, passes: true, reruns: 1,
			want: []string{flakyLine},
		},
		"a failed and a flaky package": {
			steps: "reruns=5; test_step unit", packages: []string{fails, failsOnce}, reruns: 2,
			want: []string{failedLine, flakyLine},
		},
		"a failed and a flaky test in one package": {
			steps: "reruns=5; test_step unit", packages: []string{fails + failsOnce}, reruns: 1,
			want: []string{failedLine, flakyLine},
		},
		"no reruns by default": {
			steps: "test_step unit", packages: []string{failsOnce},
			want: []string{`^FAILED example.com/m/p0 TestOnce/sub: `},
		},
		"more packages than reruns": {
			steps: "reruns=1; test_step unit", packages: []string{failsOnce, failsOnce},
			want: []string{`^FAILED example.com/m/p0 TestOnce/sub: `, `^FAILED example.com/m/p1 TestOnce/sub: `},
		},
		"steps share the reruns": {
			steps: "reruns=1; test_step unit; rmdir p0/ran; test_step unit", packages: []string{failsOnce}, reruns: 1,
			want: []string{`^flaky +\d+ s  unit$`, `^FAILED +\d+ s  unit$`},
		},
		"a build error": {
			steps: "reruns=5; test_step unit", packages: []string{"var _ = missing", failsOnce},
			want: []string{`^FAILED example.com/m/p0: .*undefined: missing$`, `^FAILED example.com/m/p1 TestOnce/sub: `},
		},
		"go test is killed": {
			steps: "reruns=5; test_step killed",
			want:  []string{`^FAILED +\d+ s  killed$`},
		},
		"a leak after the tests": {
			steps: "reruns=5; test_step unit", passes: true, reruns: 1,
			packages: []string{passes + `func TestMain(m *testing.M) { m.Run(); if first() { println("goleak: found:\n[Goroutine 7]"); os.Exit(1) } }`},
			want:     []string{`^FLAKY example.com/m/p0: goleak: found: \[Goroutine 7\]$`},
		},
		"a panic": {
			steps: "step unit", packages: []string{`func TestPanics(t *testing.T) { var m map[int]int; m[0] = 1 }`},
			want: []string{`^FAILED example.com/m/p0 TestPanics: panic: assignment to entry in nil map`},
		},
		"a timeout": {
			steps: "step unit FLAGS=-timeout=2s", packages: []string{`func TestHangs(t *testing.T) { select {} }`},
			want: []string{`^FAILED example.com/m/p0 TestHangs: panic: test timed out after 2s$`},
		},
		"many subtests leave room for other tests": {
			steps:    "step unit",
			packages: []string{`func TestMany(t *testing.T) { for range 100 { t.Run("sub", func(t *testing.T) { t.Error("no") }) } }` + "\n" + fails},
			want:     []string{`^FAILED example.com/m/p0 TestMany/sub: `, failedLine, `^and 45 more in `},
		},
		"the slowest tests are listed, with their parallel subtests": {
			steps: "step unit; slowest gate; slowest empty", passes: true,
			packages: []string{passes + `func TestSlow(t *testing.T) { t.Run("sub", func(t *testing.T) { t.Parallel(); time.Sleep(time.Second) }) }`},
			want:     []string{`^ok  \texample.com/m/p0\t`, `^==> the slowest tests of gate\n +[1-9][\d.]+ s  example.com/m/p0 TestSlow\n.* TestPasses\n==> summary`},
		},
		"a failure is printed as by go test": {
			steps: "step unit", packages: []string{`func TestQuiet(t *testing.T) { t.Log("hidden") }` + "\n" + failsOnce},
			want: []string{`./\.\.\.\n--- FAIL: TestOnce .*\n    --- FAIL: TestOnce/sub .*\n        p_test.go:\d+: by chance:\n +the reason\nFAIL\nFAIL\texample.com/m/p0\t.*\nFAIL$`},
		},
		"-v prints every test": {
			steps: "step unit FLAGS=-v", packages: []string{passes}, passes: true,
			want: []string{`^--- PASS: TestPasses `, `^ok  \texample.com/m/p0\t`},
		},
		"a step without tests": {
			steps: "step lint; step unit", packages: []string{passes},
			want: []string{`^FAILED lint: a.go:1: a finding$`, `^ok +\d+ s  unit$`},
		},
		"a background step runs beside the next one": {
			steps: "mkfifo pipe; background step receive; step send", passes: true,
			want: []string{`^ok +\d+ s  receive$`, `^ok +\d+ s  send$`},
		},
		"a background step fails": {
			steps: "background step lint",
			want:  []string{`^FAILED lint: a.go:1: a finding$`},
		},
		"the background command ends early": {
			steps: "background false; background true",
			want:  []string{`^FAILED +\d+ s  waiting for the background steps$`},
		},
		"a download is retried": {
			steps: "download fetch", passes: true,
			want: []string{`^ok +\d+ s  fetch$`},
		},
		"a skipped step": {
			steps: "needs something no-such-program || true",
			want:  []string{`^SKIPPED +something: needs no-such-program$`},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			out, passed := run(t, c.steps, c.packages)
			if passed != c.passes {
				t.Errorf("passed = %t, want %t", passed, c.passes)
			}
			if reruns := strings.Count(out, " PACKAGES="); reruns != c.reruns {
				t.Errorf("%d reruns, want %d", reruns, c.reruns)
			}
			lines := strings.Split(strings.TrimSpace(out), "\n")
			end := strings.Join(lines[max(0, len(lines)-60):], "\n")
			for _, want := range c.want {
				if !regexp.MustCompile("(?m)" + want).MatchString(end) {
					t.Errorf("none of the last 60 lines matches %s", want)
				}
			}
			if regexp.MustCompile(`(?m)^FLAKY .*TestAlways`).MatchString(out) {
				t.Error("a test that failed twice is called flaky")
			}
			if t.Failed() {
				// Quoted, so that the gate does not take these lines for its own tests.
				t.Logf("output:\n> %s", strings.Join(lines, "\n> "))
			}
		})
	}
}

// run runs steps and the report in a new module with the packages p0, p1 and so on.
func run(t *testing.T, steps string, packages []string) (output string, passed bool) {
	t.Helper()
	for _, program := range []string{"bash", "make", "awk", "python3"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip(err)
		}
	}
	library, err := filepath.Abs("../../.ci/steps.sh")
	if err != nil {
		t.Fatal(err)
	}
	buildCache, err := exec.Command("go", "env", "GOCACHE").Output()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	files := map[string]string{"go.mod": "module example.com/m\ngo 1.26\n", "Makefile": makefile}
	for i, source := range packages {
		files[fmt.Sprintf("p%d/p_test.go", i)] = header + source
	}
	for name, text := range files {
		name = filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.CommandContext(t.Context(), "bash", "-euo", "pipefail", "-c", `source "$0"; `+steps+"; report", library)
	cmd.Dir = dir
	// If this package is rerun, the outer make passes PACKAGES on in the environment and in MAKEFLAGS.
	cmd.Env = append(cmd.Environ(), "CI=true", "PACKAGES=", "MAKEFLAGS=",
		"XDG_CACHE_HOME="+t.TempDir(), "GOCACHE="+strings.TrimSpace(string(buildCache)))
	out, err := cmd.CombinedOutput()
	return string(out), err == nil
}
