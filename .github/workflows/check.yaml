# The lanes of the gate, macOS, advisories and Apache's Kafka for every change. Once a week, the
# second tier.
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
  gate:
    strategy:
      fail-fast: false
      matrix:
        lane: [readme, server, libraries]
    runs-on: ubuntu-24.04
    timeout-minutes: 95
    # The scripts install Debian's packages, and make namespaces and mounts.
    container:
      image: rust:1.95.0-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v6
        with:
          # .ci/released builds the commit of the last release.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/machine
      # Only dependencies, so that every run builds and lints the project's own packages.
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.lane }}
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: .ci/run lane-${{ matrix.lane }}

  macos:
    # A release has no package for macOS.
    if: github.ref_type != 'tag'
    runs-on: macos-15
    timeout-minutes: 60
    env:
      RUSTUP_TOOLCHAIN: 1.95.0
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --no-self-update
      - uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: cargo test --profile quick --locked --no-fail-fast
      - run: cargo test --profile quick --locked --package switchboard-runtime --lib platform
      - name: A development cluster gets ready, and ends in order
        run: |
          target/quick/switchboard dev --ports auto >dev.out &
          dev=$!
          trap 'cat dev.out' EXIT
          for _ in $(seq 60); do
            grep -q '"ready":true' dev.out && break
            sleep 1
          done
          kill "$dev"
          wait "$dev"
          grep -q '"ready":true' dev.out

  full:
    if: github.event_name == 'schedule' || inputs.full
    strategy:
      fail-fast: false
      matrix:
        part:
          - long
          - suites
          - libraries
          - versions
          - interfaces
          - faults
          - diagnosis
          - serve
          - lifetime
          - mutants
          - brokers
          - balancers
          - chart
          - deployments
          - machines
          - containers
          - installing
          - platforms
          - packages
    runs-on: ubuntu-24.04
    timeout-minutes: 130
    container:
      image: rust:1.95.0-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/machine
      - run: .ci/full part-${{ matrix.part }}

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container:
      image: rust:1.95.0-bookworm
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/machine
      - run: .ci/full advisories

  kafka:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: rust:1.95.0-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/machine
      - run: .ci/full build kafka
