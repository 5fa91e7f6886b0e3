# The long suites: tests that need other software, root or much time.

##@ End-to-end tests

# What the gate runs in the same way: the behaviour tests with fixed inputs, and the tests without a tag that use no Envoy.
GATE_TESTS := Behaviour Behaviour_(SharedTLS|KeyShards|AcceptedExpressionsAreServed|RandomNoticesALostGuard) \
	Behaviour_(RejectedVirtualHostStaysClosed|RememberedTokensEnd|UnusedUpstreamFollowsItsNodes) \
	Catalog_EachPluginIsImplementedAndTested Inspect_Gateway Inspect_GatewayReportsAStreamRoutesConnections Owners_ATenantCannotWeakenThem \
	RegistryContracts_Fakes Strangers_EveryPluginIsCovered Series_EndWithTheirConsumerOnTheGateway Trace_ExplainsRequests \
	APIPageShowsItsGoExample Command_Shows EveryCommandIsTested Parse ReadmeShowsTheFileThatItApplies

# The other packages below test/e2e have no test with the tag.
.PHONY: e2e
e2e: envoy old-envoy grpc h2spec previous-release ## Run the end-to-end tests that the gate leaves out, the upgrade tests, and some on the oldest supported Envoy.
	MUSTER_E2E_ENVOYS="$(call envoy_binaries,$(ENVOY_VERSIONS))" MUSTER_E2E_GRPC="$(grpc_clients)" $(previous_program) \
		MUSTER_E2E_OLD_ENVOY="$(call envoy_pairs,$(OLD_ENVOY_VERSION))" MUSTER_E2E_ONLY_ENVOY_PAGES=1 \
		PATH="$(CURDIR)/$(dir $(OPA)):$(CURDIR)/$(dir $(H2SPEC)):$$PATH" \
		$(GO) test -tags e2e -count 1 -vet off -parallel 6 -timeout $(E2E_TIMEOUT) -skip '^Test($(subst $() ,|,$(GATE_TESTS)))$$' \
		./test/e2e ./test/e2e/envoy ./test/e2e/manual

.PHONY: e2e-all
e2e-all: ## Run all end-to-end tests on every supported Envoy, with state of the world, without ADS, and on every gRPC client.
	MUSTER_E2E_CHANGES=2000 $(MAKE) e2e ENVOY_VERSIONS="$(ENVOY_ALL_VERSIONS)" GRPC_CLIENTS="$(GRPC_ALL_CLIENTS)" E2E_TIMEOUT=240m \
		ENVOY_SOTW="$(firstword $(ENVOY_VERSIONS))" ENVOY_PERTYPE="$(firstword $(ENVOY_VERSIONS))" OLD_ENVOY_VERSION= GATE_TESTS=

.PHONY: e2e-upgrade
e2e-upgrade: envoy previous-release ## Upgrade a running cluster and fleet of the previous release, and run the behaviour cases on its gateway.
	MUSTER_E2E_ENVOYS="$(call envoy_binaries,$(ENVOY_VERSIONS))" $(previous_program) \
		$(GO) test -tags e2e -count 1 -vet off -timeout 30m -v -run TestUpgrade_ ./test/e2e

.PHONY: e2e-changes
e2e-changes: envoy ## Change every plugin, consumers, certificates and stream routes 500 times under load, and drain 300 times under changing keys. CERTIFICATES=N adds N ssls; DRAINS=N sets the drains.
	MUSTER_E2E_ENVOYS="$(call envoy_binaries,$(ENVOY_VERSIONS))" $(GO) test -count 1 -timeout 20m -v -run TestEverything ./test/e2e -rounds 500 -certificates $(or $(CERTIFICATES),0)
	MUSTER_E2E_ENVOYS="$(call envoy_binaries,$(ENVOY_VERSIONS))" $(GO) test -tags e2e -count 1 -timeout 30m -v -run TestKeyShards_EnvoySurvivesDrains ./test/e2e -drains $(or $(DRAINS),300)

.PHONY: behaviour
behaviour: envoy ## Run the behaviour cases and random requests on Envoy and the embedded gateway, and count them.
	MUSTER_E2E_ENVOYS="$(call envoy_binaries,$(ENVOY_VERSIONS))" \
		$(GO) test -count 1 -timeout 20m -v -run 'TestBehaviour' ./test/e2e -random.configs 100 | \
		grep -E 'cases right|findings|^ *--- FAIL|^(ok|FAIL)'

# version=path pairs, which is how the tests are told what to run.
envoy_pairs    = $(foreach v,$(1),$(v)=$(CURDIR)/.tmp/envoy/$(v)/envoy)
envoy_binaries = $(call envoy_pairs,$(1)) \
	$(foreach v,$(ENVOY_SOTW),$(v)-sotw=$(CURDIR)/.tmp/envoy/$(v)/envoy) \
	$(foreach v,$(ENVOY_PERTYPE),$(v)-pertype=$(CURDIR)/.tmp/envoy/$(v)/envoy)

previous_program = MUSTER_E2E_PREVIOUS=$(CURDIR)/$(PREVIOUS)/muster

# name=path pairs: the interpreter, or where the client was installed or built.
grpc_clients = $(foreach c,$(GRPC_CLIENTS),$(c)=$(CURDIR)/.tmp/grpc/$(c)$(if $(filter python,$(c)),/bin/python))

# The tests that read the flag -timed, and their packages.
timed_tests    = $(shell git grep -hp '\*timed\b' -- '*_test.go' | sed -n 's/^func \(Test[[:alnum:]_]*\).*/\1/p' | paste -sd '|' -)
timed_packages = $(sort $(addprefix ./,$(dir $(shell git grep -l '\*timed\b' -- '*_test.go'))))

.PHONY: timed
timed: need-git envoy ## Run the tests that limit elapsed time, one at a time. Needs an idle machine.
	MUSTER_E2E_ENVOYS="$(call envoy_binaries,$(ENVOY_VERSIONS))" \
		$(GO) test -tags e2e -count 1 -vet off -p 1 -parallel 1 -run '^($(timed_tests))$$' $(timed_packages) -timed

.PHONY: console-test
console-test: console-tools ## Test the console in Chromium.
	$(GO) build -o .tmp/console/ ./cmd/muster ./test/console/planes
	cd $(CONSOLE) && $(NPM) run --silent build-tests && CHROMIUM="$(CHROMIUM)" SCREENSHOTS=$(SCREENSHOTS) \
		MUSTER=$(CURDIR)/.tmp/console/muster PLANES=$(CURDIR)/.tmp/console/planes OIDC_PROVIDER=$(CURDIR)/.tmp/oidc/provider.mjs \
		$(NPM) run --silent test

.PHONY: console-screenshots
console-screenshots: console-test ## Replace the screenshots in docs/images with those of a test run.
	for file in docs/images/*.png; do cp $(SCREENSHOTS)/$${file##*/} $$file; done

##@ Tests with real services

.PHONY: test-vault
test-vault: $(VAULT) ## Look secrets up in a real Vault, which micromamba installs.
	MUSTER_TEST_VAULT=$(CURDIR)/$< $(GO) test -count 1 ./server/secrets

.PHONY: oidc
oidc: .tmp/oidc/installed ## Test `muster login` at a real identity provider, which comes from npm.
	MUSTER_TEST_OIDC=$(CURDIR)/.tmp/oidc/provider.mjs $(GO) test -count 1 -run TestLogin ./cmd/muster/cli

.PHONY: keycloak
keycloak: envoy keycloak-tools ## Log in and out at Keycloak in Chromium, on the gateway and on Envoy, and compare the fake provider with it. Needs Java 25 and Maven.
	MUSTER_E2E_ENVOYS="$(call envoy_binaries,$(ENVOY_VERSIONS))" CHROMIUM="$(CHROMIUM)" MUSTER_E2E_PLAYWRIGHT=$(CURDIR)/$(CONSOLE)/node_modules/playwright-core \
		$(GO) run ./test/internal/keycloak/withkeycloak $(KEYCLOAK) \
		$(GO) test -count 1 -vet off -timeout 15m -v -run '^TestKeycloak_$(TEST)' ./test/e2e ./test/e2e/behaviour

.PHONY: acme
acme: envoy pebble caddy-ca bind previous-release ## Obtain and renew certificates from Pebble and Caddy, on the gateway and on Envoy. Needs micromamba, and installs Debian's BIND.
	MUSTER_E2E_ENVOYS="$(call envoy_binaries,$(ENVOY_VERSIONS))" MUSTER_E2E_PEBBLE=$(CURDIR)/$(PEBBLE) $(previous_program) PATH="$$PATH:/usr/sbin" \
		$(GO) test -tags e2e -count 1 -vet off -parallel 9 -timeout 40m -v -run '^TestACME_' ./test/e2e ./test/e2e/manual
	MUSTER_E2E_PEBBLE=$(CURDIR)/$(PEBBLE) MUSTER_E2E_CADDY=$(CURDIR)/$(CADDY_CA) \
		$(GO) test -tags e2e -count 1 -v -run '^TestContract_|^TestYear_AThousandNames' ./server/internal/acme

# The tests themselves limit how many are busy, so that those which wait for minutes all start at once.
.PHONY: discovery
discovery: envoy consul dnsmasq eureka previous-release ## Follow Consul, dnsmasq, Eureka and a fake Nacos, on the gateway and on Envoy. TEST=Sources runs one test.
	MUSTER_E2E_ENVOYS="$(call envoy_binaries,$(ENVOY_VERSIONS))" $(previous_program) PATH="$(CURDIR)/$(dir $(CONSUL)):$$PATH:/usr/sbin" \
		MUSTER_E2E_CONSUL=$(CURDIR)/$(CONSUL) MUSTER_E2E_EUREKA=$(CURDIR)/$(EUREKA) \
		$(GO) test -tags e2e -count 1 -vet off -parallel 64 -timeout 30m -v -run '^TestDiscovery_$(TEST)' ./test/e2e ./test/e2e/manual

LUA_TIME ?= 2m

.PHONY: lua
lua: lua-tools envoy ## Compare the Lua evaluator with LuaJIT for LUA_TIME, and both data planes with nginx. Installs the judges from Debian.
	PATH="$$PATH:/usr/sbin" MUSTER_LUA_TIME=$(LUA_TIME) MUSTER_LUA_ENVOY=$(CURDIR)/$(ENVOY) \
		$(GO) test -tags lua -count 1 -timeout 2h ./internal/lua/... ./internal/luaapi/...

.PHONY: kafka
kafka: kafka-jars ## Test kafka-logger against Apache Kafka, whose jars come from Maven. Needs Java 25.
	MUSTER_KAFKA_JARS=$(CURDIR)/.tmp/kafka $(GO) test -count 1 -run TestKafka ./extension/loggers

.PHONY: kafka-jars
kafka-jars:
	$(MVN) --batch-mode --quiet -f extension/loggers/testdata/pom.xml dependency:copy-dependencies -DoutputDirectory=$(CURDIR)/.tmp/kafka

.PHONY: alerts
alerts: $(PROMTOOL) ## Test the alert rules and the dashboards' queries with promtool, from PATH or from apt.
	MUSTER_PROMTOOL=$(PROMTOOL) $(GO) test -count 1 -vet off -run TestPromtool ./test/examples

##@ Fault and soak tests

# What chaos runs: every kind of fault CHAOS_EACH times on a LAN and once at a distance, in an order of the seed. Random
# faults follow until CHAOS_TIME has passed, and at least a third of the run was at a distance.
CHAOS_SEED  ?= $(or $(MUSTER_TEST_SEED),1)
CHAOS_EACH  ?= 1
CHAOS_TIME  ?= 45m
CHAOS_HOLD  ?= 10m
CHAOS_FLAGS ?= -keep .tmp/chaos

.PHONY: chaos
chaos: chaos-tools envoy previous-release ## Inject faults into the recommended set-up, and write test/chaos/README.md. Needs root on Linux.
	$(GO) run ./test/chaos -prove
	$(GO) run ./test/chaos -seed $(CHAOS_SEED) -each $(CHAOS_EACH) -at-least $(CHAOS_TIME) $(CHAOS_FLAGS) -page test/chaos/README.md

.PHONY: chaos-smoke
chaos-smoke: chaos-tools envoy previous-release ## The same in small, every kind of fault once in 20 minutes; for CI.
	$(GO) run ./test/chaos -prove -parallel 2
	$(GO) run ./test/chaos -seed $(CHAOS_SEED) -each 1 $(CHAOS_FLAGS)
	$(GO) run ./test/chaos -seed $(CHAOS_SEED) -each 1 -network distance+dead-dns -rows 'follower down' $(CHAOS_FLAGS)

.PHONY: chaos-regions
chaos-regions: chaos-tools envoy previous-release ## Round trips of 200 ms, 1% loss and one server down for CHAOS_HOLD: the leader must stay, and every write succeed.
	$(GO) run ./test/chaos -seed $(CHAOS_SEED) -each 1 -network distance -rows 'three regions' -hold $(CHAOS_HOLD) $(CHAOS_FLAGS)

.PHONY: chaos-check
chaos-check: chaos-tools ## Tell whether this machine can run the fault tests: root, namespaces, FUSE, TUN.
	$(GO) run ./test/chaos -check

.PHONY: relay-faults
relay-faults: ## Let each fault of relays happen a hundred times: kills, stalls, disks set back and damaged, partitions, moves.
	$(GO) test -count 1 -timeout 30m -v -run TestRelay_NeverServesOlderRevisionsThroughFaults ./relay -faults 100

SOAK_TIME ?= 10m

.PHONY: soak
soak: build envoy pebble ## Let names come and go for SOAK_TIME, and fail if a process grows. SOAK_FLAGS: see test/soak/README.md. Needs Linux.
	$(GO) run ./test/soak -envoy $(CURDIR)/$(ENVOY) -pebble $(CURDIR)/$(PEBBLE) -time $(SOAK_TIME) $(SOAK_FLAGS)

##@ Kubernetes and Debian

# The data plane of ingress-e2e, conformance and ingress-measure: envoy or gateway.
DATA_PLANE   ?= envoy
CLUSTER_TEST  = PATH="$(CURDIR)/bin:$(CURDIR)/$(KUBERNETES)/bin:$$PATH" $(GO) -C ingress test ./test -tags cluster -vet off -count 1 -timeout 40m -data-plane $(DATA_PLANE)

.PHONY: ingress-e2e
ingress-e2e: build envoy kubernetes ## Test the Kubernetes controller in a cluster, with some of the conformance suite. Needs root on Linux.
	$(CLUSTER_TEST) -run 'TestController|TestConformance/^(HTTPRouteMatching|HTTPRouteHTTPSListener|HTTPRouteReferenceGrant|GRPCExactMethodMatching|TLSRouteSimpleSameNamespace)$$'

.PHONY: ingress-e2e-gateway
ingress-e2e-gateway: ## The same with the embedded gateway.
	$(MAKE) ingress-e2e DATA_PLANE=gateway

.PHONY: conformance
conformance: need-git build envoy kubernetes ## Run the Gateway API's conformance suite and write its report in ingress/. DATA_PLANE=gateway runs it without Envoy.
	$(CLUSTER_TEST) -v -run TestConformance -conformance-profiles GATEWAY-HTTP,GATEWAY-GRPC,GATEWAY-TLS,GATEWAY-TCP \
		-organization musterhq -project muster -url https://github.com/musterhq/muster -contact https://github.com/musterhq/muster/issues \
		-version "$$(git describe --tags --always)" -report-output $(CURDIR)/ingress/conformance-report$(filter-out -envoy,-$(DATA_PLANE)).yaml

.PHONY: chart-e2e
chart-e2e: need-history build previous-release $(PREVIOUS)/muster-ingress envoy kubernetes $(HELM)/helm ## Upgrade, roll back and reinstall the Helm chart in a cluster. Needs root on Linux.
	PATH="$(CURDIR)/$(HELM):$$PATH"; $(CLUSTER_TEST) -run TestChart

# The previous release's Debian package, which `make production` upgrades.
LAST_PACKAGE := .tmp/packages/$(PREVIOUS_COMMIT)

LAB_TEST = LAB_ROOT=$(CURDIR)/.tmp/debian LAB_FILES=$(CURDIR)/.tmp/lab \
	$(GO) test -tags production -count 1 -vet off -timeout 20m -exec $(CURDIR)/test/e2e/manual/lab/enter ./test/e2e/manual

# The files that each host of the laboratory has in /mnt.
.PHONY: lab-files
lab-files: .tmp/debian envoy
	@scripts/debian.sh systemd-nspawn:systemd-container ip:iproute2 nft:nftables
	packaging/release.sh linux/$$($(GO) env GOARCH)
	rm -rf .tmp/lab && mkdir -p .tmp/lab/last
	cp dist/*.deb $(ENVOY) examples/cluster/certificates.sh .tmp/lab

.PHONY: production
production: lab-files pebble $(LAST_PACKAGE) ## Run the production page on Debian hosts with systemd, in namespaces. Needs root on Linux.
	cp $(LAST_PACKAGE)/dist/*.deb .tmp/lab/last
	cp $(PEBBLE)/* .tmp/lab && cp test/e2e/manual/lab/pebble .tmp/lab/run-pebble
	$(LAB_TEST) -run TestHosts
	$(LAB_TEST) -run TestUpgradePages

.PHONY: monitoring
monitoring: lab-files $(PROMETHEUS) ## Cause failures on those hosts, and check a real Prometheus's alerts and the dashboards. FAILURE=lost_relay runs one.
	cp $(PROMETHEUS) examples/refused.yaml .tmp/lab
	$(LAB_TEST) -v -run 'TestMonitoring/$(FAILURE)'

.tmp/debian:
	@scripts/debian.sh mmdebstrap:mmdebstrap
	rm -rf $@.new && mmdebstrap --quiet --variant=apt --include=systemd,passwd,procps,curl,age,ca-certificates,openssl bookworm $@.new && mv $@.new $@

$(LAST_PACKAGE):
	@scripts/need-git.sh $(@F)
	rm -rf $@.new && git clone --quiet --shared --no-checkout . $@.new && git -C $@.new checkout --quiet --detach $(@F)
	$@.new/packaging/release.sh linux/$$($(GO) env GOARCH) && mv $@.new $@
