# Benchmarks. Most write their table into bench/README.md, and all need an idle machine.

##@ Benchmarks

.PHONY: bench
bench: build $(ENVOY) ## Measure against the floor and go-control-plane, and write bench/README.md.
	$(GO) -C bench run . run -tls both -muster $(CURDIR)/bin/muster -envoy $(CURDIR)/$(lastword $^) -out $(CURDIR)/bench/README.md

.PHONY: bench-cluster
bench-cluster: ## Measure clusters of three alone: commits, API to last ACK, the leader killed.
	$(GO) -C bench run . run -only B8,B9,B15

.PHONY: bench-commit
bench-commit: ## Commit against bare hashicorp/raft and, where it is installed, etcd.
	$(GO) -C bench run . commit

.PHONY: bench-tree
bench-tree: ## Put up to 100,000 simulated data planes below ten relays, which takes 12 GB, and write it into bench/README.md.
	$(GO) -C bench run . run -only tree -samples 5 -out $(CURDIR)/bench/README.md

.PHONY: bench-rollouts
bench-rollouts: build $(ENVOY) ## Count the requests that bad changes fail with and without a rollout, and write it into bench/README.md.
	$(GO) -C bench run . run -only rollouts -samples 5 -muster $(CURDIR)/bin/muster -envoy $(CURDIR)/$(lastword $^) -out $(CURDIR)/bench/README.md

.PHONY: bench-rollout-cost
bench-rollout-cost: ## Measure a rollout to 10,000 simulated data planes beside a plain push, and write it into bench/README.md.
	$(GO) -C bench run . run -only rolloutcost -samples 3 -out $(CURDIR)/bench/README.md

.PHONY: bench-pages
bench-pages: build ## Measure what the console's pages cost the server with 10,000 services, and write it into bench/README.md.
	$(GO) -C bench run . run -only pages -muster $(CURDIR)/bin/muster -out $(CURDIR)/bench/README.md

.PHONY: bench-growth
bench-growth: ## Measure each small write and read in twelve shapes of group at two sizes, and write the worst into bench/README.md.
	$(GO) -C bench run . run -only growth -samples 5 -out $(CURDIR)/bench/README.md

.PHONY: bench-pairs
bench-pairs: ## Measure a write and an idle minute with two sizes at ten times, which takes 6 GB, and write it into bench/README.md.
	$(GO) -C bench run . run -only pairs -out $(CURDIR)/bench/README.md

.PHONY: bench-ban
bench-ban: build ## Measure a ban in 1,000 groups beside as many bare commits, and write it into bench/README.md.
	$(GO) -C bench run . run -only ban -muster $(CURDIR)/bin/muster -out $(CURDIR)/bench/README.md

.PHONY: bench-idle
bench-idle: build envoy ## Measure a large Envoy and its agent, and write it into bench/README.md.
	$(GO) -C bench run . run -only idle,agent -muster $(CURDIR)/bin/muster \
		-envoy $(CURDIR)/$(ENVOY) -samples 1 -out $(CURDIR)/bench/README.md

.PHONY: bench-routes
bench-routes: build $(ENVOY) ## Measure Envoy's CPU by kind of request, per route change and for limits, and write it into bench/README.md.
	$(GO) -C bench run . run -only routes,limits -muster $(CURDIR)/bin/muster \
		-envoy $(CURDIR)/$(word 2,$^) -out $(CURDIR)/bench/README.md

.PHONY: bench-shapes
bench-shapes: build $(ENVOY) ## Measure routes of a wildcard, repeated tokens, unused clusters and a hand-written Envoy, and write it into bench/README.md.
	$(GO) -C bench run . run -only shapes -muster $(CURDIR)/bin/muster -envoy $(CURDIR)/$(lastword $^) -out $(CURDIR)/bench/README.md

.PHONY: bench-certificates
bench-certificates: build $(ENVOY) ## Measure Envoy with up to 10,000 certificates, which takes 3 GB, and write it into bench/README.md.
	$(GO) -C bench run . run -only certificates -samples 3 -muster $(CURDIR)/bin/muster -envoy $(CURDIR)/$(lastword $^) -out $(CURDIR)/bench/README.md

.PHONY: bench-one-by-one
bench-one-by-one: build $(ENVOY) ## Add 100 certificates one by one beside 10,000, and write Envoy's heap into bench/README.md.
	$(GO) -C bench run . run -only onebyone -samples 1 -muster $(CURDIR)/bin/muster -envoy $(CURDIR)/$(lastword $^) -out $(CURDIR)/bench/README.md

.PHONY: bench-listeners
bench-listeners: build $(ENVOY) ## Measure one more HTTPS host of a ListenerSet or with a client CA, and write it into bench/README.md.
	$(GO) -C bench run . run -only listeners -muster $(CURDIR)/bin/muster -envoy $(CURDIR)/$(lastword $^) -out $(CURDIR)/bench/README.md

.PHONY: bench-plugins
bench-plugins: build $(ENVOY) ## Measure the CPU per request of plugins that need an agent, and write it into bench/README.md.
	$(GO) -C bench run . run -only plugins -samples 5 -muster $(CURDIR)/bin/muster -envoy $(CURDIR)/$(lastword $^) -out $(CURDIR)/bench/README.md

.PHONY: bench-discovery
bench-discovery: build envoy consul ## Measure how soon data planes follow 300 services in Consul, and their idle CPU, and write it into bench/README.md.
	$(GO) -C bench run . run -only discovery -samples 1 -muster $(CURDIR)/bin/muster -consul $(CURDIR)/$(CONSUL) \
		-envoy $(CURDIR)/$(ENVOY) -out $(CURDIR)/bench/README.md

# nginx and h2load are the machine's own: `apt-get install nginx-light libnginx-mod-stream nghttp2-client`.
.PHONY: bench-proxies
bench-proxies: .tmp/caddy/$(CADDY_VERSION)/caddy build $(ENVOY) ## Measure the gateways' CPU per request, and on real traffic, against nginx, Caddy and a minimal Envoy, and write it into bench/README.md.
	$(GO) -C bench run . run -only proxies,requests,traffic -nginx "$$(PATH=$$PATH:/usr/sbin type -P nginx)" -caddy $(CURDIR)/$< \
		-muster $(CURDIR)/bin/muster -envoy $(CURDIR)/$(lastword $^) -out $(CURDIR)/bench/README.md

.PHONY: console-measure
console-measure: build console-tools ## Measure the console with 200 groups and 10,000 data planes, and write it into bench/README.md.
	cd $(CONSOLE) && $(NPM) run --silent build-tests
	CHROMIUM="$(CHROMIUM)" MUSTER_BENCH_LOAD_TIME=$(CURDIR)/$(CONSOLE)/.build/loadtime.js \
		$(GO) -C bench run . run -only console -muster $(CURDIR)/bin/muster -out $(CURDIR)/bench/README.md

.PHONY: logs-measure
logs-measure: build $(ENVOY) ## Send 1,000 requests a second while a log store dies, hangs and comes back, and write it into bench/README.md.
	$(GO) -C bench run . run -only logs -samples 41 -muster $(CURDIR)/bin/muster -envoy $(CURDIR)/$(lastword $^) -out $(CURDIR)/bench/README.md

.PHONY: limits-measure
limits-measure: envoy ## Measure how exact limits with policy group are, and what their leases cost.
	$(GO) test -count 1 -v -run TestSimulation_Keeps ./extension/limits/lease $(call sized,-large)
	MUSTER_E2E_ENVOYS="$(call envoy_binaries,$(ENVOY_VERSIONS))" \
		$(GO) test -tags e2e -count 1 -timeout 30m -v -run TestLimits_Measure ./test/e2e -limits.measure $(call sized,,-short)

.PHONY: relay-measure
relay-measure: ## Measure what a relay takes from the core and adds in time, with 2,000 data planes below four.
	$(GO) test -count 1 -timeout 20m -v -run TestRelay_Costs ./relay $(call sized,-edges 2000 -services 100 -changes 30) | grep -v level=

.PHONY: ingress-measure
ingress-measure: build envoy kubernetes ## Measure the Kubernetes controller with 1,000 HTTPRoutes.
	$(CLUSTER_TEST) -v -run TestScale $(call sized,,-short)

##@ Checks of the benchmarks

# Not part of lint: in a fresh checkout it analyses all dependencies, which takes a minute.
.PHONY: bench-staticcheck
bench-staticcheck: need-lint-base $(GOLANGCI) ## Run staticcheck on the new code of the benchmarks.
	cd bench && ../$(GOLANGCI) run --enable-only staticcheck,unused

.PHONY: bench-smoke
bench-smoke: ## Measure in small and fail when a ratio is far off; for CI.
	$(GO) -C bench test ./...
	$(GO) -C bench run . run -smoke

# Every target that runs the benchmark program or has a tiny size of its own. ingress-measure needs a cluster, so .ci/run tries it separately.
bench_targets = $(filter-out bench-smoke ingress-measure,$(shell awk -F: '/^[a-z-]+:/ {target = $$1} /^\t.*(-C bench run [.]|call sized)/ {print target}' mk/bench.mk | uniq))
# The flags of a test that measures: $(1), or $(2) during bench-trial.
sized = $(if $(MUSTER_BENCH_TRIAL),$(2),$(1))

.PHONY: bench-trial
bench-trial: ## Run every benchmark target once at a tiny size, without judging or writing its figures; for CI.
	@scripts/debian.sh nginx:nginx-light /usr/lib/nginx/modules/ngx_stream_module.so:libnginx-mod-stream h2load:nghttp2-client chromium:chromium
	MUSTER_BENCH_TRIAL=1 $(MAKE) --keep-going $(bench_targets)
