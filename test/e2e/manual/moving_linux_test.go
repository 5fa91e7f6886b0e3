package manual

// movingPages returns the pages about moving from another gateway or release.
func movingPages() []page {
	const needsHosts = "needs a host with the package; see TestHosts_UpgradeFromTheLastReleaseKeepsProcessesAndFiles"
	return []page{
		{"docs/moving/from-apisix.md", withDev, nil},
		{"docs/moving/apisix-controller.md", withDev, []rule{{match: "kubectl", skip: "needs Kubernetes with APISIX's controller; server/internal/apisixapi replays its requests"}}},
		{"docs/moving/from-ingress-nginx.md", nil, []rule{{match: "## Steps", skip: "needs Kubernetes; make chart-e2e runs it"}}},
		{"docs/moving/convert.md", nil, ifInstalled("jq")},
		{"docs/reference/apisix-api.md", withDev, nil},
		{"docs/operate/upgrade.md", withOldGroup, []rule{
			{match: "apt-get", skip: needsHosts},
			{match: "systemctl", skip: needsHosts},
			{match: "mv /", skip: needsHosts},
		}},
	}
}

// withOldGroup has only groups of the last release's level, and a route that the next level affects.
func withOldGroup(s *shell) {
	withServer(s)
	s.must("muster group update shop --level 6 && muster group update default --level 6")
	s.must(`echo 'routes: [{id: upload, uri: /upload, upstream: {nodes: {"127.0.0.1:1": 1}},
		plugins: {client-control: {max_body_size: 8000000}, request-validation: {body_schema: {type: object}}}}]' | tr -d '\t' | muster apply -f - -g shop`)
}
