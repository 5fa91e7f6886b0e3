package manual

import "os/exec"

// trafficPages returns the pages about a group's configuration. Most of them assume muster dev.
func trafficPages() []page {
	return []page{
		{"docs/traffic/applications.md", withDev, nil},
		{"docs/traffic/routes.md", withDev, []rule{{match: "muster upstream status", poll: true}}},
		{httpsPage, withDevAndOpenSSL, nil},
		{"docs/traffic/authentication.md", withDevAndOpenSSL, nil},
		{"docs/traffic/rate-limits.md", withDev, []rule{{match: "muster dp status", poll: true}}},
		{"docs/traffic/observability.md", withDev, []rule{
			{match: "tail", poll: true},
			{match: "curl -s http://127.0.0.1:7085/metrics", poll: true},
		}},
		{"docs/traffic/load-balancer.md", withDev, nil},
		{"docs/traffic/global-rules.md", withDev, []rule{{match: "## What global rules refuse", exit: 2}}},
		{"docs/reference/plugin-order.md", withDev, nil},
		{"docs/traffic/logins.md", withProvider, []rule{{match: "muster dev", until: "grep -q '" + devReady + "' dev.log && muster dp status | grep SYNCED"}}},
		{"docs/traffic/lua.md", withDev, nil},
		{"docs/traffic/grpc.md", withDevInClone, []rule{
			{match: "go run ./test/grpcclients/healthserver", until: "(: < /dev/tcp/127.0.0.1/50051)"},
			{match: "GRPC_XDS_BOOTSTRAP", poll: true}, // a call can time out on a busy machine
		}},
	}
}

// ifInstalled skips the commands of a program that this machine lacks.
func ifInstalled(program string) []rule {
	if _, err := exec.LookPath(program); err != nil {
		return []rule{{match: program, skip: program + " is not installed"}}
	}
	return nil
}

// startDevWith starts muster dev, and waits until its gateways serve the first revision.
func startDevWith(s *shell, gateways string) {
	s.must("export MUSTER_ADDR=127.0.0.1:7443 MUSTER_API_KEY=manual")
	s.must("muster dev --api-key manual --gateways " + gateways + " > dev.log &")
	s.until("grep -q '" + devReady + "' dev.log")
	s.until(`[ "$(muster dp status | grep -c '^gateway-.* SYNCED ')" = ` + gateways + " ]")
}

func withDev(s *shell) { startDevWith(s, "1") }

// withProvider starts a stand-in for the Keycloak at localhost:8080.
func withProvider(s *shell) { startStandIns(s, providerName+"=127.0.0.1:8080") }

func withDevInClone(s *shell) {
	withDev(s)
	inClone(s)
}

func withDevAndOpenSSL(s *shell) {
	if _, err := exec.LookPath("openssl"); err != nil {
		s.t.Skip("openssl is not installed")
	}
	withDev(s)
}
