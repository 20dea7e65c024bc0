# The long searches of `./test --long`. The step `search` draws new seeds each time, and prints them.
name: Search

on:
  schedule:
    - cron: "17 2 * * 6" # every Saturday
  workflow_dispatch:

permissions:
  contents: read

env:
  LEASEHOLD_SUDO: "yes"

jobs:
  search:
    name: ${{ matrix.step }}
    runs-on: ubuntu-latest
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        step: [search, planted, searches, mutants]
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install 1.95 --component clippy,rustfmt && rustup default 1.95
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.step }}
      - run: ./test ${{ matrix.step }}
