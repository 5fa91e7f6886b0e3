package manual

import "filippo.io/age"

func operatePages() []page {
	const (
		needsKubernetes = "needs a Kubernetes cluster; see ingress/test"
		needsProvider   = "needs an identity provider and a browser; see TestLogin in cmd/muster/cli"
	)
	return []page{
		{"docs/operate/access.md", withShop, []rule{
			{match: "muster group create other", exit: 5},
			// The page's servers do not exist, so the test changes the addresses and keeps the rest.
			{match: "muster context set prod", until: "muster context set prod --addr https://127.0.0.1:7443"},
		}},
		{"docs/operate/audit.md", withShop, []rule{{match: "muster audit", poll: true}}},
		{"docs/operate/agent-plugins.md", withDev, nil},
		{"docs/operate/backup.md", withOldCluster, []rule{
			{match: "age-keygen", skip: "needs age; the test creates the same files with its library"},
			{match: "muster dp status", until: "muster dp status -g shop | grep 'gw-1 .*SYNCED'"},
			{match: "muster ca status", until: `muster join-token revoke "$(grep -oP '"id": *"\K[^"]+' token.json)"`},
			{match: "muster ca retire", until: "muster get -g shop && muster dp status -g shop | grep 'gw-1 .*SYNCED'"},
		}},
		{"docs/operate/ca.md", withBuiltInCA, nil},
		{"docs/operate/certificates.md", withShop, nil},
		{"docs/operate/controller.md", withServer, []rule{{match: "muster ingress", skip: needsKubernetes}}},
		{"docs/operate/data-planes.md", withShop, []rule{
			{match: "muster agent", envoy: true, terminal: "Ctrl-C", until: "curl -f http://127.0.0.1:9902/readyz"},
			{match: "curl", envoy: true},
			{match: "muster dp status", envoy: true, poll: true},
		}},
		{"docs/operate/encryption.md", withBuiltInCA, nil},
		{"docs/operate/fallback-store.md", nil, []rule{
			{match: "muster fallback-store drill", skip: "needs an S3 bucket; see fallbackstore_test.go in cmd/muster/cli"},
		}},
		{"docs/operate/gateway.md", withShop, []rule{
			{match: "systemctl", skip: "needs systemd; see TestHosts_TheGatewayReloads"},
			{match: "muster gateway reload", until: "muster dp status -g shop | grep 'gateway-.*SYNCED'"},
			{match: "muster gateway", terminal: "Ctrl-C", until: "curl -f http://127.0.0.1:7085/readyz"},
			{match: "muster dp status", poll: true},
		}},
		{"docs/operate/helm.md", nil, []rule{
			{match: "## Recovery", skip: needsKubernetes},
			{match: "docker build", skip: "needs Docker and a registry"},
			{match: "helm", skip: needsKubernetes},
			{match: "kubectl", skip: needsKubernetes},
			{match: "curl", skip: needsKubernetes},
		}},
		{"docs/operate/kubernetes.md", nil, []rule{{match: "kubectl", skip: needsKubernetes}}},
		{"docs/operate/offboarding.md", withTenant, nil},
		{"docs/operate/own-envoy.md", withShop, nil},
		{"docs/operate/owners.md", withDev, []rule{
			{match: "muster delete global_rule/platform.ip-restriction --yes -g default --api-key-file tenant.key --owner", exit: 5},
			{match: "muster delete", exit: 2},
			{match: "muster apply db.yaml -g", exit: 2},
		}},
		{"docs/operate/quotas.md", withShop, []rule{{match: "echo", exit: 4}}},
		{"docs/operate/relays.md", withShop, []rule{{match: "muster relay", terminal: "Ctrl-C"}}},
		{"docs/operate/secrets.md", func(s *shell) { s.must(defineFirstServer) }, []rule{
			{match: "echo", until: "first_server a --secrets-file secrets.yaml && muster group create shop"},
		}},
		{"docs/operate/sso.md", withShop, []rule{
			{match: "muster login", skip: needsProvider},
			{match: "muster auth can-i", skip: needsProvider},
		}},
	}
}

// defineFirstServer defines a shell function that starts a server in a new directory, and saves its
// first key and its CA in a context, as muster setup server does. Further arguments are flags.
const defineFirstServer = `first_server() {
	local dir=$1; shift
	command muster server --server-id a --data-dir "$dir" --bootstrap "$@" > "$dir.log" 2>&1 &
	server=$!
	until grep -q 'admin on' "$dir.log" && cp "$dir/first-api-key" "$dir.key" && [ -s "$dir/tls/ca.pem" ]; do sleep 0.1; done
	muster context set local --addr https://127.0.0.1:7443 --ca-file "$dir/tls/ca.pem" --api-key-file "$dir.key"
	until muster ca status; do sleep 0.1; done
	cp "$dir/tls/ca.pem" .
}`

// withBuiltInCA starts a server that creates a CA.
func withBuiltInCA(s *shell) {
	s.must(defineFirstServer)
	s.must("first_server a && export MUSTER_CA_FILE=ca.pem")
}

// withShop starts a server with a CA, a group shop and one denied call in its audit log.
func withShop(s *shell) {
	s.must(defineFirstServer)
	s.must("first_server a && muster group create shop && muster apply -g shop -f examples/shop.yaml && ! MUSTER_API_KEY=wrong muster get")
}

// withTenant starts a server, and a gateway that answers for a tenant's group.
func withTenant(s *shell) {
	s.must(defineFirstServer)
	s.must("first_server a && muster group create acme && muster api-key create acme-ci --role editor --group acme")
	s.must("echo 'routes: [{id: app, uri: /app, plugins: {mocking: {response_example: hello}}}]' | muster apply - -g acme")
	s.must("echo 'global_rules: {ip-restriction: {blacklist: [192.0.2.7]}}' | muster apply - -g acme --owner platform")
	s.must(`muster gateway --node-id gw-1 --data-dir gw-1 --join-token "$(muster join-token create --for data-plane -g acme)" > gw-1.log 2>&1 &`)
	s.until("curl -f http://127.0.0.1:9080/app")
}

// withOldCluster starts a server and a gateway, and creates a backup key. muster setup needs the package
// and systemd, so a function stands in for it: it replaces the server with an empty one, and creates a token.
func withOldCluster(s *shell) {
	withShop(s)
	//lint:ignore SA1019 the type of key that atrest.Generate makes
	key, err := age.GenerateX25519Identity()
	if err != nil {
		s.t.Fatal(err)
	}
	s.must("(umask 077; echo " + key.String() + " > backup.key; echo " + key.Recipient().String() + " > backup.pub)")
	s.must(`muster gateway --node-id gw-1 --data-dir gw-1 --join-token "$(muster join-token create --for data-plane -g shop)" > gw-1.log 2>&1 &`)
	s.until("muster dp status -g shop | grep 'gw-1 .*SYNCED'")
	s.must(`muster() {
	if [ "$1 $2 $3" != "setup server --bootstrap" ]; then command muster "$@"; return; fi
	kill -KILL $server; wait $server
	shift 3
	first_server new "${@/#\/var\/lib\/muster/new}"
	muster join-token create --for server -o json > token.json
}`)
}
