# A new project gets the newest dependencies, not those of Cargo.lock, and advisories appear without a commit of ours.
name: Dependencies

on:
  schedule:
    - cron: "43 3 * * 1" # every Monday
  workflow_dispatch:

permissions:
  contents: read

env:
  LEASEHOLD_SUDO: "yes"

jobs:
  newest:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the step `releases` reads the history
      - run: rustup toolchain install 1.100 --component clippy,rustfmt && rustup default 1.100
      - run: cargo update
      - uses: Swatinem/rust-cache@v2
      - run: ./test
      - run: cargo clippy --workspace --all-features --all-targets -- -D warnings
        if: ${{ !cancelled() }}
      - uses: EmbarkStudios/cargo-deny-action@v2
        if: ${{ !cancelled() }}
        with:
          command: check advisories
