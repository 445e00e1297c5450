# The jobs of the gate that take too long for each change. ci.yml has the others.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}-${{ github.event_name }}

permissions:
  actions: read
  contents: read

env:
  CARGO_TERM_COLOR: always

# Each timeout allows for a build without a cache, as in ci.yml.
jobs:
  default-build:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
        with:
          cache: dev
      - uses: actions/upload-artifact@v7
        with:
          name: default-build
          path: target/debug/sim
          retention-days: 1

  # A seed repeats in the default build and in the one for sweeps, which releases have. The two come from different machines.
  fingerprints:
    needs: default-build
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
          .ci/fingerprints target/{default,sweep}/sim run --seeds "$from..$from" --wall 15m

  # The optimized server links without madsim and has random hash seeds. `check` of ci.yml tests only the server of the default build.
  server:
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
  # `check` of ci.yml runs an eighth of these.
  repeats:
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

  # Sources and sinks against Apache Kafka, Debezium and PostgreSQL. `check` of ci.yml runs only a part of these tests.
  kafka:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
        with:
          cache: real
          build: cargo real --version
      - uses: ./.github/actions/java
      - run: sudo apt-get update && sudo apt-get install -y --no-install-recommends postgresql
      - run: python3 -m venv target/venv && target/venv/bin/pip install --requirement engine/tests/clients/requirements.txt
      - run: target/venv/bin/python -B engine/tests/clients/kafka.py target/real/release/seedbed --all

  # Each scenario, cell and pinned seed, and each extreme of --vary on each kind of statement and on each recipe.
  gate:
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
    if: always()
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
      - run: cargo sim-planted --shard ${{ matrix.shard }}/4
