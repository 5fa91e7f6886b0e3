name: ci
on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 5 * * 1" # vulnerabilities appear without a commit
permissions:
  contents: read
jobs:
  suite:
    name: ${{ matrix.suite }}
    runs-on: ubuntu-24.04
    timeout-minutes: 165
    # These two need an idle machine, which a shared runner is not. They report, and do not block publishing.
    continue-on-error: ${{ matrix.suite == 'timed' || matrix.suite == 'bench' }}
    strategy:
      fail-fast: false
      matrix:
        suite: [gate, race, e2e, acme, discovery, lua, services, console, cluster, chaos, soak, fuzz, timed, bench, packages, production, monitoring]
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the previous release is built from the history
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/cache@v4
        with:
          path: |
            ~/go/pkg/mod
            ~/.cache/go-build
          key: go-${{ matrix.suite }}-${{ hashFiles('**/go.sum') }}
          restore-keys: go-${{ matrix.suite }}-
      - uses: actions/setup-python@v5
        with:
          python-version: "3.15"
      - uses: actions/setup-node@v4
        with:
          node-version: "26"
      - uses: actions/setup-java@v4
        if: matrix.suite == 'discovery' || matrix.suite == 'services'
        with:
          distribution: temurin
          java-version: "25"
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
          init-shell: none
      # As root, for namespaces and FUSE. With CI=true a step that lacks a tool fails.
      - name: Run the suite
        timeout-minutes: 150 # before the job's limit, which cancels the job in spite of continue-on-error
        env:
          SUITE: ${{ matrix.suite }}
        run: |
          trap 'sudo chown -R "$(id -u)" "$HOME/go" "$HOME/.cache" "$GITHUB_WORKSPACE"' EXIT
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          sudo env "PATH=$RUNNER_TEMP/bin:$PATH" "HOME=$HOME" CI=true bash .ci/run "$SUITE"

  # Add this job to the needs of publish once it has passed.
  macos:
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: "1.27"
          cache-dependency-path: "**/go.sum"
      - run: make --keep-going unit unit-ingress

  vulnerabilities:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: "1.27"
          check-latest: true
      - run: make vulncheck

  image:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: docker build -t muster .
      - run: docker run --rm muster version
      - name: Check the licence notices
        run: |
          docker cp "$(docker create muster):/usr/share/doc/muster/THIRD_PARTY_NOTICES" "$RUNNER_TEMP/notices"
          grep '^github.com/hashicorp/raft ' "$RUNNER_TEMP/notices"

  publish:
    if: startsWith(github.ref, 'refs/tags/v')
    needs: [suite, vulnerabilities, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: "1.27"
          check-latest: true
          cache: false
      - uses: azure/setup-helm@v4
        with:
          version: v4.2.0
      - uses: docker/setup-buildx-action@v3
      - name: Build archives and Debian packages
        run: make release
      - name: Publish the image and the chart
        env:
          REGISTRY: ${{ vars.REGISTRY }}
        run: |
          : "${REGISTRY:?set the repository variable REGISTRY to the host of the GitHub container registry}"
          image=$REGISTRY/${GITHUB_REPOSITORY,,}
          docker login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm registry login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          docker buildx build --platform linux/amd64,linux/arm64 --tag "$image:$GITHUB_REF_NAME" --push .
          cp -r deploy/helm/muster "$RUNNER_TEMP/muster"
          sed -i "s|^image: \"\"|image: $image:$GITHUB_REF_NAME|" "$RUNNER_TEMP/muster/values.yaml"
          helm package "$RUNNER_TEMP/muster" --version "${GITHUB_REF_NAME#v}" --app-version "$GITHUB_REF_NAME" --destination dist
          helm push dist/muster-*.tgz "oci://$image/charts"
          (cd dist && sha256sum muster-*.tgz >>SHA256SUMS)
      - name: Publish the release
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --notes "See CHANGELOG.md." dist/*
