# One step of .ci/run on a machine of its own. ci.yml and nightly.yml call it.
name: step

on:
  workflow_call:
    inputs:
      step:
        type: string
        required: true
      form: # full or long; empty for the gate
        type: string
        default: ""
      go: # a version as setup-go takes it
        type: string
        default: "1.26"

permissions:
  contents: read

jobs:
  run:
    # The image has a C compiler, JDKs, Maven, Python, Node.js, jq, Chrome and ShellCheck.
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.form == 'long' && 360 || 60 }}
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # golangci-lint and the tests of upgrades need the history
          persist-credentials: false
      - uses: actions/setup-go@v6
        id: go
        with:
          go-version: ${{ inputs.go }}
          check-latest: true
          cache: false # its one cache would serve only the step that ends first
      - uses: actions/cache@v5
        if: inputs.form == ''
        with:
          path: |
            ~/go/pkg/mod
            ~/.cache/go-build
            ~/.cache/fanfold*
          # An existing key is never saved again, so the key must change with the code.
          key: ${{ inputs.step }}-${{ steps.go.outputs.go-version }}-${{ hashFiles('**/go.sum', '.ci/*', 'interop/clients/**', 'sdk/*/package*.json', 'sdk/*/requirements*') }}-${{ github.sha }}
          restore-keys: ${{ inputs.step }}-${{ steps.go.outputs.go-version }}-${{ hashFiles('**/go.sum', '.ci/*', 'interop/clients/**', 'sdk/*/package*.json', 'sdk/*/requirements*') }}-
      - uses: mamba-org/setup-micromamba@v2
        if: inputs.step == 'test' || inputs.step == 'processes' || inputs.step == 'deploy' || inputs.step == 'interop' || inputs.step == 'libraries'
      - run: sudo apt-get update && sudo apt-get install --yes postgresql pgbouncer # for the tests of the outbox
        if: inputs.step == 'test' || inputs.step == 'processes' || inputs.step == 'libraries'
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0 # the chart's pods run in user namespaces
        if: inputs.form == 'long' && inputs.step == 'deploy'
      - run: bash .ci/run ${FORM:+"$FORM"} "$STEP"
        env:
          FORM: ${{ inputs.form }}
          STEP: ${{ inputs.step }}
          CHROMIUM: /usr/bin/google-chrome
