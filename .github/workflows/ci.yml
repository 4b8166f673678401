# The steps of the gate of .ci/run, side by side, for each change.
name: ci

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  gate:
    strategy:
      fail-fast: false
      matrix:
        step: [build, modules, lint, quick, test, processes, interop, libraries]
    uses: ./.github/workflows/step.yml
    with:
      step: ${{ matrix.step }}
