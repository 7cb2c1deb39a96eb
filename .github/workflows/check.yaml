# The gate for every change, and the second tier once a week.
name: Check

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * 0"
  workflow_dispatch:
    inputs:
      full:
        description: Run the second tier, too
        type: boolean
  workflow_call:

permissions:
  contents: read

concurrency:
  group: check-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    name: .ci/${{ matrix.script }}
    strategy:
      fail-fast: false
      matrix:
        script: ${{ fromJSON((github.event_name == 'schedule' || inputs.full) && '["run", "full"]' || '["run"]') }}
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # The scripts install Debian's packages, and make namespaces and mounts.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          # .ci/released builds the commits of former releases.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/machine
      - run: .ci/${{ matrix.script }}
