# The release checks, and the long tests of `./test --long`. The step `new_seeds` prints the seeds that it picks.
name: Weekly

on:
  schedule:
    - cron: "17 2 * * 6" # every Saturday
  workflow_dispatch:

permissions:
  contents: read

env:
  LEASEHOLD_SUDO: "yes"

jobs:
  checks:
    name: ${{ matrix.step }}
    runs-on: ubuntu-latest
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        step: [--all, cargo_test, new_seeds, planted, randomized, mutants]
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the last release is built from the history
      - run: rustup toolchain install 1.100 --component clippy,rustfmt && rustup default 1.100
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.step }}
      - uses: mamba-org/setup-micromamba@v2 # for the newest Redis and Valkey, and for some tools
      - run: ./test ${{ matrix.step }}
