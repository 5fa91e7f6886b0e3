package manual

// changePages returns the pages about changing groups, and those for people on call.
func changePages() []page {
	return []page{
		{"docs/change/files.md", withDev, []rule{
			{match: "## Routes with the same path", exit: 2},
			{match: "muster sync team-a/ -g default --selector team=b", exit: 2},
		}},
		{"docs/change/rollouts.md", func(s *shell) { startDevWith(s, "2") }, []rule{
			{match: "muster apply echo.yaml --rollout", exit: 8},
			{match: "muster apply echo.yaml", exit: 4},
			{match: "muster rollout status", poll: true},
		}},
		{"docs/change/rollbacks.md", withDev, []rule{{match: "muster revert r2", exit: 4}}},
		{"docs/change/promotion.md", withStagingAndProduction, []rule{{match: "muster promote --from staging --to production --only service/billing --yes", exit: 2}}},
		{"docs/change/many-groups.md", withDev, []rule{
			{match: "while sleep"}, {match: "cat"}, {match: "printf"},
			{match: "## A release that fails", exit: 8},
		}},
		{"docs/change/tenant-policies.md", withTwoTenants, []rule{
			{match: "echo"},
			{match: "## When a tenant's group has to wait", exit: 4},
		}},
		{"docs/change/notifications.md", withDev, []rule{{match: "## Allowing a host", exit: 2}, {match: "curl", poll: true}}},
		{"docs/on-call/evidence.md", withOwnGateway, nil},
		{"docs/on-call/recovery.md", withShop, nil},
		{"docs/on-call/troubleshooting.md", withServer, []rule{{match: "muster dp", poll: true}, {match: "muster doctor", until: addDeadNode}, {match: "muster upstream", poll: true}}},
	}
}

// addDeadNode adds a route whose only node fails its health check.
const addDeadNode = `echo 'routes: [{id: dead, uri: /dead, upstream: {nodes: {"127.0.0.1:7181": 1}, checks: {active: {type: tcp}}}}]' | muster apply - --wait`

// withTwoTenants adds two groups with a plan and a gateway each, and gives the first a consumer.
func withTwoTenants(s *shell) {
	withDev(s)
	for _, g := range []string{"acme", "globex"} {
		s.must("muster group create " + g + " --label env=tenant --rollout 25%:5s,100%")
		s.must("muster gateway -g " + g + " --node-id " + g + " --data-dir cache-" + g +
			" --servers 127.0.0.1:7943 --insecure --http-addr 127.0.0.1:0 --https-addr= --ops-addr= > " + g + ".log 2>&1 &")
	}
	s.must("echo 'consumers: [{username: mallory}]' | muster apply - -g acme && muster wait -A --timeout 100s")
}

// withStagingAndProduction adds two groups whose shops differ in a limit.
func withStagingAndProduction(s *shell) {
	withDev(s)
	s.must("muster group create production && muster apply -g production examples/shop.yaml")
	s.must("muster group create staging && sed 's/count: 100/count: 50/' examples/shop.yaml | muster apply -g staging -")
}

// withOwnGateway is withServer with a gateway in its own process, whose data directory is gateway.
func withOwnGateway(s *shell) {
	withServer(s)
	s.must("muster gateway --data-dir gateway --http-addr 127.0.0.1:9180 --https-addr '' --ops-addr '' > gateway.log &")
	s.until("test -S gateway/debug.sock")
}
