package manual

func clusterPage() page {
	return page{"docs/operate/servers.md", nil, []rule{
		{match: "muster cluster peers", until: `[ "$(muster cluster peers | grep -cE ' yes +READY ')" = 3 ]`},
		{match: "muster relay", until: "[ -e north/tls/identity.pem ]"},
		{match: "muster agent", envoy: true, until: "muster dp status -g shop | grep 'gw-1 .*SYNCED'"},
	}}
}

func startPages() []page {
	return []page{
		{"README.md", inClone, []rule{
			{match: "git clone", skip: "needs the network; the test runs in the clone"},
			{match: "go test ./...", skip: "runs this test"},
			{match: "make release", skip: "cross-compiles for four platforms, which takes many minutes"},
			{match: "docker build", skip: "needs Docker and the network"},
			{match: "go run ./cmd/muster dev", terminal: devReady},
		}},
		{"docs/start/tour.md", nil, []rule{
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
