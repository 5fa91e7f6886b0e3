# The gate's other checks, and the release.

# The first prerequisite of a target that reads files or commits from git.
.PHONY: need-git need-history need-lint-base
need-git:
	@scripts/need-git.sh
need-history:
	@scripts/need-git.sh $(PREVIOUS_COMMIT)
need-lint-base:
	@scripts/need-git.sh $$(sed -n 's/^ *new-from-rev: "\(.*\)"/\1/p' .golangci.yml)

##@ Other checks

.PHONY: apidiff
apidiff: ## Fail on an incompatible change of the Go API since the previous release.
	scripts/apidiff.sh $(PREVIOUS_COMMIT)

.PHONY: proto-breaking
proto-breaking: need-history $(BUF) ## Fail on a change of the protos that breaks those of the previous release.
	rm -rf .tmp/released-protos && mkdir -p .tmp/released-protos
	git archive $(PREVIOUS_COMMIT) buf.yaml proto | tar -x -C .tmp/released-protos
	$(BUF) breaking --against .tmp/released-protos

.PHONY: generate-go
generate-go: $(BUF)
	$(BUF) generate

.PHONY: generate-check
generate-check: ## Fail when the committed generated code is not what the protos give.
	@before="$$(scripts/fingerprint.sh proto)"; $(MAKE) --no-print-directory generate-go; \
		if [[ "$$before" != "$$(scripts/fingerprint.sh proto)" ]]; then \
			echo "generated code has drifted: run make generate and commit the result"; \
			git status --short proto; exit 1; fi

.PHONY: console-check
console-check: console-types ## Type-check and lint the console, and fail if the committed bundle is not what the source builds.
	cd $(CONSOLE) && $(NPM) run --silent check && node build.mjs $(CURDIR)/.tmp/console/dist
	@diff -rq .tmp/console/dist server/internal/console/dist || { echo "the console's bundle has drifted: run make console and commit the result"; exit 1; }

.PHONY: console-types
console-types: console-tools
	$(BUF) generate --template $(CONSOLE)/buf.gen.yaml

.PHONY: chart
chart: need-history $(HELM)/helm ## Lint the Helm chart, and check what it renders and refuses.
	PATH="$(CURDIR)/$(HELM):$$PATH" scripts/chart.sh $(PREVIOUS_COMMIT)

.PHONY: redis-tls
redis-tls: redis ## Test limits against a Redis cluster and Sentinel with TLS, through a failover of each.
	$(GO) test -tags e2e -count 1 -run '^TestRedisTLS_' ./extension/limits

# Shell scripts are known by their name or their interpreter line.
shell_scripts = $(sort $(shell git ls-files '*.sh'; git grep -InE '^.!/.*[/ ](ba)?sh( |$$)' | sed -n 's/:1:.*//p'))

.PHONY: workflow-lint
workflow-lint: need-git $(ACTIONLINT) ## Check the GitHub workflows and the shell scripts, with tools that micromamba installs.
	PATH="$(CURDIR)/$(dir $(ACTIONLINT)):$$PATH"; actionlint; shellcheck $(shell_scripts)

DARWIN_GO = GOOS=darwin GOARCH=arm64 $(GO)

# Not part of lint: on a cold cache each system takes minutes.
.PHONY: vet-platforms
vet-platforms: need-git ## Vet all packages and tests for macOS, and the files for Windows.
	$(DARWIN_GO) vet ./...
	$(DARWIN_GO) vet -tags e2e,production,lua ./...
	$(DARWIN_GO) vet -tags failpoints $(call constrained_by,failpoints)
	$(DARWIN_GO) -C ingress vet -tags cluster ./...
	$(DARWIN_GO) -C bench vet ./...
	GOOS=windows $(GO) vet $(call constrained_by,!unix)

.PHONY: vulncheck
vulncheck: ## Report known vulnerabilities in code that muster calls. Needs the Go vulnerability database.
	for module in . ingress; do $(GO) -C $$module run golang.org/x/vuln/cmd/govulncheck@v1.10.0 ./...; done

FUZZ_TIME ?= 1m

.PHONY: fuzz
fuzz: ## Run each fuzz target for FUZZ_TIME.
	scripts/fuzz.sh $(FUZZ_TIME)

##@ Release

RELEASE_PLATFORMS ?= linux/amd64 linux/arm64 darwin/amd64 darwin/arm64

.PHONY: release
release: ## Build dist/: the program for linux and darwin, Debian packages, checksums. A source archive needs VERSION=v1.2.3.
	packaging/release.sh $(RELEASE_PLATFORMS)

.PHONY: release-check
release-check: ## Build a release from a copy without .git, and check its version, licence notices and manual. Needs Linux and dpkg.
	packaging/check.sh
