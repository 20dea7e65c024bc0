# The steps of `.ci/run` and a plain `cargo test`, in jobs that run side by side. `./test workflow` checks that none is missing.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: 0
  LEASEHOLD_SEARCHES: 5
  LEASEHOLD_SUDO: "yes"

jobs:
  test:
    name: ${{ matrix.name }}
    runs-on: ubuntu-latest
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        # The steps of a job share their builds.
        include:
          - name: style
            checks: formatting releases licences workflow
          - name: tests
            checks: lints tests doctests browser pauses
          - name: cargo test
            checks: cargo_test
          - name: servers
            checks: setups libraries newest versions
          - name: examples
            checks: first verdicts oversell recipes commands generated_code metrics alerts
          - name: simulation
            checks: simulation
          - name: benches
            checks: benches features
          - name: packages
            checks: macros docs packages semver
          - name: compilers
            checks: platforms oldest_rust minimum_versions
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the released versions are built from the history
      # The lints and the expected compiler messages are those of this version.
      - run: rustup toolchain install 1.95 --component clippy,rustfmt && rustup default 1.95
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.name }}
      - uses: mamba-org/setup-micromamba@v2 # for the newest Redis and Valkey, and for some tools
      - run: ./test --slow ${{ matrix.checks }}

  advisories:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          command: check advisories
