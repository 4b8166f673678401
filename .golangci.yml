# golangci-lint 2.x. `bash .ci/run lint` runs it on new code, tests too.
version: "2"
run:
  tests: true
issues: # report all findings, not the first few of a kind
  max-issues-per-linter: 0
  max-same-issues: 0
linters:
  default: standard # errcheck, govet, ineffassign, staticcheck, unused
  enable:
    - asciicheck
    - bidichk
    - copyloopvar
    - durationcheck
    - errorlint
    - gocheckcompilerdirectives
    - makezero
    - misspell
    - nilerr
    - reassign
    - sloglint
    - unconvert
    - usestdlibvars
    - wastedassign
  settings:
    errcheck:
      exclude-functions:
        - fmt.Fprint(*)
        - fmt.Fprintf(*)
        - fmt.Fprintln(*)
    errorlint: # sentinels are returned bare, as io.EOF is
      asserts: false
      comparison: false
    staticcheck:
      checks: ["all", "-ST1000", "-ST1003", "-ST1016", "-ST1020", "-ST1021", "-ST1022", "-QF*"]
  exclusions:
    generated: strict
    presets:
      - std-error-handling # Close, Flush and the like in defer
formatters:
  enable:
    - gofmt
