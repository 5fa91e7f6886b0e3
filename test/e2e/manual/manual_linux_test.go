package manual

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// rule says what a reader does with a command, other than running it once and expecting success.
type rule struct {
	match    string // the start of the command, or the heading of its section
	skip     string // why the test cannot run it
	envoy    bool   // it needs an Envoy
	terminal string // it keeps running in its own terminal, and is ready when it has printed this
	poll     bool   // it shows a state, and is repeated until the output matches
	until    string // a shell condition that the reader waits for afterwards
	exit     int
}

func (r rule) applies(c command) bool {
	return c.section == r.match || strings.HasPrefix(c.text, r.match)
}

// page is a page of the manual, with the state that it assumes.
type page struct {
	file  string
	setup func(*shell)
	rules []rule // the first that applies is used
}

const devReady = "export MUSTER_ADDR"

// pages returns the pages whose commands need a set-up or rules.
func pages() []page {
	return slices.Concat(hostPages(), trafficPages(), changePages(), operatePages(), movingPages(), []page{clusterPage(), apiPage(), terraformPage(), limitsPage()})
}

// inClone moves to the repository, with this machine's Go settings and caches.
func inClone(s *shell) {
	settings, envErr := exec.Command("go", "env", "GOENV", "GOCACHE", "GOMODCACHE", "GOFLAGS", "CGO_ENABLED").Output()
	root, err := filepath.Abs(repo)
	if err := errors.Join(envErr, err); err != nil {
		s.t.Fatal(err)
	}
	s.patience = 8 * time.Minute // for a first build on a busy machine
	v := strings.Split(string(settings), "\n")
	s.must("export GOENV='" + v[0] + "' GOCACHE='" + v[1] + "' GOMODCACHE='" + v[2] + "' GOFLAGS='" + v[3] + "' CGO_ENABLED=" + v[4] + " && cd '" + root + "'")
}

// withServer starts a server with a group shop and one denied call in its audit log.
func withServer(s *shell) {
	s.must("export MUSTER_ADDR=127.0.0.1:7443 MUSTER_API_KEY=manual")
	s.must("muster dev --api-key manual > dev.log &")
	s.until("grep -q '" + devReady + "' dev.log")
	s.must("muster group create shop && muster apply -g shop -f examples/shop.yaml && ! MUSTER_API_KEY=wrong muster get")
}

func read(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(repo, file))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func (p page) commands(t *testing.T) []command {
	t.Helper()
	commands, err := parse(read(t, p.file))
	if err != nil {
		t.Fatalf("%s: %v", p.file, err)
	}
	for _, r := range p.rules {
		if !slices.ContainsFunc(commands, r.applies) {
			t.Fatalf("%s has no command for the rule %q", p.file, r.match)
		}
	}
	return commands
}

// follow does with a command what a reader of the page would.
func (p page) follow(s *shell, c command) {
	s.t.Helper()
	var r rule
	if i := slices.IndexFunc(p.rules, func(r rule) bool { return r.applies(c) }); i >= 0 {
		r = p.rules[i]
	}
	if c.hosts() != nil {
		r.skip = "needs hosts with systemd; make production runs it"
	} else if r.envoy && !s.hasEnvoy {
		r.skip = "needs Envoy; make e2e runs it"
	}
	var n, code int
	switch {
	case r.skip != "":
		s.t.Logf("not run: %s: %s", c.text, r.skip)
		return
	case r.terminal != "":
		n, _ = s.run("{ " + c.text + "\n} &")
		s.eventually(c.text, func() bool {
			s.must("kill -0 $!")
			return strings.Contains(s.output(n), r.terminal)
		})
	case r.poll:
		s.eventually(c.text+" to print\n"+strings.Join(c.output, "\n"), func() bool {
			n, code = s.run(c.text)
			return c.shows(s.output(n))
		})
	default:
		n, code = s.run(c.text)
	}
	if code != r.exit {
		s.t.Fatalf("%s: exit code %d, want %d", c.text, code, r.exit)
	}
	if !c.shows(s.output(n)) {
		s.t.Errorf("%s printed\n%s\nbut %s shows\n%s", c.text, s.output(n), p.file, strings.Join(c.output, "\n"))
	}
	if r.until != "" {
		s.until(r.until)
	}
}

// followAll follows some pages in one shell, and returns it.
func followAll(t *testing.T, pages ...page) *shell {
	t.Helper()
	s := startShell(t)
	for _, p := range pages {
		if p.setup != nil {
			p.setup(s)
		}
		for _, c := range p.commands(t) {
			p.follow(s, c)
		}
	}
	return s
}

func TestQuickStartThenTour(t *testing.T) {
	t.Parallel()
	followAll(t, firstSteps()...)
}

// onlyEnvoyVariable, which make e2e sets, leaves out the pages without a command that needs an Envoy.
const onlyEnvoyVariable = "MUSTER_E2E_ONLY_ENVOY_PAGES"

func TestCommandsRunAsPrinted(t *testing.T) {
	t.Parallel()
	for _, p := range pages() {
		t.Run(strings.TrimPrefix(p.file, "docs/"), func(t *testing.T) {
			t.Parallel()
			if os.Getenv(onlyEnvoyVariable) != "" && !slices.ContainsFunc(p.rules, func(r rule) bool { return r.envoy }) {
				t.Skip("it needs no Envoy, so the gate runs all of it")
			}
			if len(p.commands(t)) > 0 {
				followAll(t, p)
			}
		})
	}
}

// TestEveryCommandIsTested fails for a written page that has commands, but is not in pages.
func TestEveryCommandIsTested(t *testing.T) {
	files, err := filepath.Glob(repo + "/docs/*/*.md")
	if err != nil {
		t.Fatal(err)
	}
	tested := slices.Concat(firstSteps(), pages(), []page{
		{file: acmePage}, {file: discoveryPage}, {file: kongPage}, {file: modelsPage},
		{file: "docs/explanation/layouts.md"}, // test/examples runs it
	})
	for _, file := range files {
		file = strings.TrimPrefix(file, repo+"/")
		if strings.Contains(read(t, file), "\n<!-- Generated") || slices.ContainsFunc(tested, func(p page) bool { return p.file == file }) {
			continue
		}
		if commands := (page{file: file}).commands(t); len(commands) > 0 {
			t.Errorf("no test runs the commands of %s, such as: %s", file, commands[0].text)
		}
	}
}

func TestReadmeShowsTheFileThatItApplies(t *testing.T) {
	if !strings.Contains(read(t, "README.md"), "```yaml\n"+read(t, "examples/hello.yaml")+"```\n") {
		t.Error("README.md does not show examples/hello.yaml")
	}
}
