package manual

// movingPages returns the pages about moving from another gateway.
func movingPages() []page {
	return []page{
		{"docs/moving/from-apisix.md", withDev, nil},
		{"docs/moving/apisix-controller.md", withDev, []rule{{match: "kubectl", skip: "needs Kubernetes with APISIX's controller; server/internal/apisixapi replays its requests"}}},
		{"docs/moving/from-ingress-nginx.md", nil, []rule{{match: "## Steps", skip: "needs Kubernetes; make chart-e2e runs it"}}},
		{"docs/moving/convert.md", nil, ifInstalled("jq")},
		{"docs/reference/apisix-api.md", withDev, nil},
	}
}
