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

	"filippo.io/age"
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

func clusterPage() page {
	return page{"docs/cluster.md", nil, []rule{
		{match: "muster cluster peers", until: `[ "$(muster cluster peers | grep -cE ' yes +READY ')" = 3 ]`},
		{match: "muster relay", until: "[ -e north/tls/identity.pem ]"},
		{match: "muster agent", envoy: true, until: "muster dp status -g shop | grep 'gw-1 .*SYNCED'"},
	}}
}

func pages() []page {
	return []page{
		{"README.md", inClone, []rule{
			{match: "git clone", skip: "needs the network; the test runs in the clone"},
			{match: "go test ./...", skip: "runs this test"},
			{match: "make release", skip: "cross-compiles for four platforms, which takes many minutes"},
			{match: "docker build", skip: "needs Docker and the network"},
			{match: "go run ./cmd/muster dev", terminal: devReady},
		}},
		{"docs/tour.md", nil, []rule{
			{match: "muster dev --servers", until: "grep -q '" + devReady + "' cluster.log"},
			{match: "muster dev --gateways", until: "grep -q '" + devReady + "' fleet.log"},
			{match: "muster dev", terminal: devReady},
			{match: "muster apply --rollout 25%", exit: 8},
			{match: "curl -si", poll: true},
			{match: "sed -e 's/port", exit: 2},
			{match: "muster diff", exit: 1},
			{match: "## Add an Envoy", envoy: true, poll: true},
			{match: "muster dp status", poll: true},
		}},
		clusterPage(),
		{"docs/access.md", withServer, []rule{
			{match: "## Single sign-on", skip: "needs an identity provider and a browser; see TestLogin in cmd/muster/cli"},
			{match: "muster audit --result refused --follow", terminal: "sign-in"},
		}},
		{"docs/backup.md", withBackupKey, []rule{
			{match: "age-keygen", skip: "needs age; the test creates the same files with its library"},
			{match: "muster fallback-store drill", skip: "needs an S3 bucket; see fallbackstore_test.go in cmd/muster/cli"},
		}},
		{"docs/ca.md", withBuiltInCA, nil},
		{"docs/upgrade.md", withOldGroup, []rule{
			{match: "systemctl", skip: "needs systemd"},
		}},
		{"docs/troubleshooting.md", withServer, nil},
		apiPage(),
		{"docs/operations.md", nil, nil},
		{"docs/secrets.md", nil, nil},
		{"docs/load-balancer.md", nil, nil},
		{"docs/capacity.md", nil, nil},
		{"docs/draining.md", nil, nil},
	}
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

// withBuiltInCA starts a server that creates a CA.
func withBuiltInCA(s *shell) {
	s.must("export MUSTER_API_KEY=$(muster api-key create first --role admin --all-groups --api-keys-file api-keys.json)")
	s.must("export MUSTER_ADDR=https://127.0.0.1:7443 MUSTER_CA_FILE=ca.pem")
	s.must("muster server --server-id a --data-dir a --api-keys-file api-keys.json --bootstrap 2> a.log &")
	s.until("cp a/tls/ca.pem . && muster ca status")
}

func withOldGroup(s *shell) {
	withServer(s)
	s.must("muster group update shop --level 2")
}

func withBackupKey(s *shell) {
	withServer(s)
	key, err := age.GenerateX25519Identity()
	if err != nil {
		s.t.Fatal(err)
	}
	s.must("(umask 077; echo " + key.String() + " > backup.key; echo " + key.Recipient().String() + " > backup.pub)")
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
	if r.envoy && !s.hasEnvoy {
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

func TestCommandsRunAsPrinted(t *testing.T) {
	for _, p := range pages() {
		t.Run(filepath.Base(p.file), func(t *testing.T) {
			t.Parallel()
			commands := p.commands(t)
			if len(commands) == 0 {
				return
			}
			s := startShell(t)
			if p.setup != nil {
				p.setup(s)
			}
			for _, c := range commands {
				p.follow(s, c)
			}
		})
	}
}

func TestReadmeShowsTheFileThatItApplies(t *testing.T) {
	if !strings.Contains(read(t, "README.md"), "```yaml\n"+read(t, "examples/hello.yaml")+"```\n") {
		t.Error("README.md does not show examples/hello.yaml")
	}
}
