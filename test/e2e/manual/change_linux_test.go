package manual

// changePages returns the pages about changing groups, and those for people on call.
func changePages() []page {
	return []page{
		{"docs/change/files.md", withDev, nil},
		{"docs/change/rollouts.md", func(s *shell) { startDevWith(s, "2") }, nil},
		{"docs/change/rollbacks.md", withDev, nil},
		{"docs/change/promotion.md", withStagingAndProduction, nil},
		{"docs/change/many-groups.md", withDev, []rule{{match: "muster group apply", until: startRegions}}},
		{"docs/change/notifications.md", withDev, []rule{{match: "curl", poll: true}}},
		{"docs/on-call/evidence.md", withOwnGateway, nil},
		{"docs/on-call/recovery.md", withShop, nil},
		{"docs/on-call/troubleshooting.md", withServer, nil},
	}
}

// startRegions starts a gateway in each group of the page on many groups, and gives two of them a consumer.
const startRegions = `for g in eu us ap acme; do
	muster gateway -g $g --node-id $g --cache-dir cache-$g --servers 127.0.0.1:7943 --insecure --http-addr 127.0.0.1:0 --https-addr= --status-addr= > $g.log 2>&1 &
done
echo 'consumers: [{username: mallory}]' | muster apply - --groups eu,us --rollout none && muster wait -A --timeout 100s`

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
