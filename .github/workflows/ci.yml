# The gate: a red job means that a commit has broken something. search.yml looks for new bugs with fresh seeds.
name: ci

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}-${{ github.event_name }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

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
      - uses: actions/upload-artifact@v7
        if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
        with:
          name: default-build
          path: target/debug/sim
          retention-days: 1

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

  # A seed repeats in the default build and in the one for sweeps, which releases have. The two come from different machines.
  fingerprints:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    needs: x86
    runs-on: ubuntu-24.04
    timeout-minutes: 210
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
        with:
          cache: sweep
          build: cargo sim-fast --version
      - uses: actions/download-artifact@v8
        with:
          name: default-build
          path: target/default
      - run: |
          chmod +x target/default/sim
          from=$((GITHUB_RUN_NUMBER * 100000))
          .ci/fingerprints target/{default,sweep}/sim
          .ci/fingerprints target/{default,sweep}/sim fuzz --seeds "$from..$((from + 19))" --wall 15m
          .ci/fingerprints target/{default,sweep}/sim run --seeds "$from..$from" --wall 15m

  # The `rust-version` of Cargo.toml.
  oldest-rust:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
        with:
          cache: oldest
          rust: "1.94.0"
          build: cargo check --workspace --all-targets --locked

  # The optimized server links without madsim and has random hash seeds. `check` tests only the server of the default build.
  server:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
        with:
          cache: real
          build: cargo real --version
      - run: RUSTFLAGS=-Cdebuginfo=0 cargo real-test --release --target-dir target/real --locked

  # All snapshots under other schedules and options, all cells of large matrices, and all tests with all their cases.
  # `check` runs an eighth of these.
  repeats:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
        with:
          cache: dev
      - run: cargo test --workspace --locked --test scenarios -- --ignored
      - run: .ci/repeats

  # The scenarios and snapshots of the previous release, unedited. .ci/corrected lists the exceptions.
  released:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - uses: ./.github/actions/setup
        with:
          cache: dev
      - run: .ci/released target/debug/sim
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: released
          path: target/released/report
          if-no-files-found: ignore

  # Sources and sinks against Apache Kafka, Debezium and PostgreSQL. `check` runs only a part of these tests.
  kafka:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
        with:
          cache: real
          build: cargo real --version
      - run: sudo apt-get update && sudo apt-get install -y --no-install-recommends default-jre-headless maven postgresql
      - run: python3 -m venv target/venv && target/venv/bin/pip install --requirement engine/tests/clients/requirements.txt
      - run: target/venv/bin/python -B engine/tests/clients/kafka.py target/real/release/seedbed --all

  # The bans, licences and sources of all dependencies: .deny.toml.
  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          command: check bans licenses sources

  # Each scenario, cell and pinned seed, and each extreme of --vary on each kind of statement and on each recipe.
  gate:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4]
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
        with:
          cache: dev
      - run: .ci/gate target/debug/sim ${{ matrix.shard }}/4 --format github
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: gate-${{ matrix.shard }}
          path: target/gate
          if-no-files-found: ignore

  # Fails for a missing shard, and for a check that no shard has made.
  merge:
    needs: gate
    if: always() && needs.gate.result != 'skipped'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
        with:
          cache: dev
      - uses: actions/download-artifact@v8
        with:
          pattern: gate-*
          merge-multiple: true
          path: target/gate
      - run: .ci/gate target/debug/sim merge --format github
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: report
          path: |
            target/gate
            !target/gate/**/*.log
            !target/gate/**/log.txt
          if-no-files-found: ignore

  # Each planted bug is built and must be found. Building takes most of the time, so this job uses the default build.
  planted:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4]
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
        with:
          cache: dev
      - run: cargo sim planted --shard ${{ matrix.shard }}/4
