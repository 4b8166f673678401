# The full run of .ci/run, and its long form with new seeds, each night. Users may build with a newer Go than
# go.mod names, so the build and the quick tests also run with the newest release.
name: nightly

on:
  schedule:
    - cron: "23 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  full:
    strategy:
      fail-fast: false
      matrix:
        step: [build, modules, lint, quick, test, processes, race, interop, libraries, deploy, vulnerabilities]
    uses: ./.github/workflows/step.yml
    with:
      step: ${{ matrix.step }}
      form: full
  newest-go:
    strategy:
      fail-fast: false
      matrix:
        step: [build, quick]
    uses: ./.github/workflows/step.yml
    with:
      step: ${{ matrix.step }}
      form: full
      go: stable
  long:
    strategy:
      fail-fast: false
      matrix:
        step: [test, processes, cross, bench, interop, race-simulation, race, fuzz, deploy, stress]
    uses: ./.github/workflows/step.yml
    with:
      step: ${{ matrix.step }}
      form: long
