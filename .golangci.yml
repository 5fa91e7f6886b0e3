# `make lint` runs this on the code that is newer than new-from-rev, in every module, tests
# included. It runs go vet, staticcheck and scripts/vet.sh on all code, so they are not repeated here.
version: "2"
run:
  build-tags: [e2e, cluster, production, lua]
  allow-parallel-runners: true
issues:
  new-from-rev: "4413781"
  max-issues-per-linter: 0
  max-same-issues: 0
linters:
  default: none
  enable:
    - bodyclose
    - copyloopvar
    - errcheck
    - errorlint # errors are wrapped with %w and compared with errors.Is and errors.As
    - gochecknoinits # no init registries
    - ineffassign
    - misspell
    - nolintlint
    - sloglint
    - unconvert
    - usestdlibvars
  settings:
    errcheck:
      # A failure to print has nowhere to be reported.
      exclude-functions: [fmt.Fprint, fmt.Fprintf, fmt.Fprintln]
    nolintlint:
      require-explanation: true
      require-specific: true
    sloglint:
      static-msg: true
      no-global: all
  exclusions:
    generated: strict
    rules:
      # A deferred Close is cleanup. Code that writes a file checks Close itself.
      - linters: [errcheck]
        source: '^\s*defer .*\.Close\(\)'
