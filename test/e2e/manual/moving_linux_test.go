package manual

// movingPages returns the pages about moving from another gateway or release.
func movingPages() []page {
	return []page{
		{"docs/moving/from-apisix.md", withDev, nil},
		{"docs/moving/apisix-controller.md", withDev, []rule{{match: "kubectl", skip: "needs Kubernetes with APISIX's controller; server/internal/apisixapi replays its requests"}}},
		{"docs/moving/from-ingress-nginx.md", nil, []rule{{match: "## Steps", skip: "needs Kubernetes; make chart-e2e runs it"}}},
		{"docs/moving/convert.md", nil, ifInstalled("jq")},
		{"docs/reference/apisix-api.md", withDev, nil},
		{"docs/reference/compatibility.md", withOldGroup, []rule{
			{match: "systemctl", skip: "needs systemd"},
		}},
	}
}

func withOldGroup(s *shell) {
	withServer(s)
	s.must("muster group update shop --level 2")
	s.must(`echo 'routes: [{id: billing, uri: /a, plugins: {proxy-rewrite: {host: inner.test}}, upstream: {pass_host: node, nodes: {"127.0.0.1:1": 1}}}]' |
		muster apply -f - -g shop`)
	s.must("muster group update default --level 6") // the page lowers only shop before it saves a backup for 0.6
}
