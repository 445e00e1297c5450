# The gate: a red job means that a commit has broken something. nightly.yml has its long jobs, and search.yml has fresh seeds.
# Add no schedule: GitHub disables the whole file of a scheduled workflow after 60 idle days.
name: ci

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

# A group keeps only one pending run, so each push to main has its own.
concurrency:
  group: ${{ github.workflow }}-${{ github.event_name == 'pull_request' && github.ref || github.run_id }}
  cancel-in-progress: true

permissions:
  actions: read
  contents: read

env:
  CARGO_TERM_COLOR: always

# The smallest runners have 7 GB, so .ci/jobs lets them run one compiler at a time, and .cargo/rustc optimizes less.
# Each timeout allows for that, without a cache: 60 minutes for the default build, and 135 for an optimized one.
jobs:
  # Includes clippy, real servers, and the browser tests, which prefer the google-chrome of these machines.
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/java
      - uses: ./.github/actions/setup
        with:
          cache: check
          build: cargo build --workspace --all-targets --locked
      # The tests of full disks mount a tmpfs in a user namespace.
      - run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - run: .ci/run
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: failures
          path: |
            target/sim
            snapshots/**/*.snap.new
          if-no-files-found: ignore

  # Records the runs for `arm`. On main, this job writes the cache that pull requests start from.
  x86:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
        with:
          cache: dev
      - run: .ci/fingerprints --save x86.json target/debug/sim --portable --jobs 2
      - uses: actions/upload-artifact@v7
        with:
          name: x86-runs
          path: x86.json

  # Builds both programs on ARM. The job fails if a run has another fingerprint, outcome or account than on x86-64.
  arm:
    needs: x86
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04-arm, macos-latest]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
        with:
          cache: arm
          build: cargo build --workspace --locked
      - uses: actions/download-artifact@v8
        with:
          name: x86-runs
      - run: .ci/fingerprints x86.json target/debug/sim

  # The bans, licences and sources of all dependencies: .deny.toml.
  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          rust-version: stable
          command: check bans licenses sources
