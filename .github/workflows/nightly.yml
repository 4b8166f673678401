# The long form of .ci/run, with new seeds each night.
name: nightly

on:
  schedule:
    - cron: "23 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    strategy:
      fail-fast: false
      matrix:
        step: [test, processes, cross, bench, interop, race-simulation, race, fuzz, deploy, stress]
    uses: ./.github/workflows/step.yml
    with:
      step: ${{ matrix.step }}
      long: true
