package manual

func clusterPage() page {
	return page{"docs/operate/servers.md", nil, []rule{
		{match: "muster cluster peers", until: `[ "$(muster cluster peers | grep -cE ' yes +READY ')" = 3 ]`},
		{match: "muster relay", until: "[ -e north/tls/identity.pem ]"},
		{match: "muster agent", envoy: true, until: "muster dp status -g shop | grep 'gw-1 .*SYNCED'"},
	}}
}

// firstSteps are the pages that a new user follows one after another, in the same shell.
func firstSteps() []page {
	return []page{
		{"README.md", func(s *shell) { inClone(s); s.must("set -m") }, []rule{
			{match: "git clone", skip: "needs the network; the test runs in the clone"},
			{match: "go test ./...", skip: "runs this test"},
			{match: "go run ./cmd/muster dev", terminal: devReady},
		}},
		{"docs/start/install.md", nil, []rule{
			{match: "make release", skip: "cross-compiles for four platforms, which takes many minutes"},
			{match: "docker build", skip: "needs Docker and the network"},
		}},
		{"docs/start/tour.md", afterQuickStart, []rule{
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
	}
}

// afterQuickStart presses Ctrl-C in the terminal of muster dev, and leaves the clone, to which the tour would write.
func afterQuickStart(s *shell) {
	s.must("job=$!; kill -INT -- -$job; wait; set +m; cd")
	s.until("! kill -0 -- -$job")
}

const (
	productionPage = "docs/start/production.md"
	monitoringPage = "docs/operate/monitoring.md"
	upgradePage    = "docs/operate/upgrade.md"
)

func limitsPage() page {
	return page{"docs/reference/limits.md", withDev, []rule{{match: "muster apply shop.yaml", exit: 4}}}
}

// hostPages have commands for hosts, which the suites production and monitoring run. Only the upgrade page has another one.
func hostPages() []page {
	return []page{{file: productionPage}, {file: monitoringPage}, {file: upgradePage, setup: withServer}}
}
