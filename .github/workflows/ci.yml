name: ci

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      seeds:
        description: Seeds of each scenario in the sweep
        default: "1000"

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

  # Records the runs for `arm`, and aims a hunt at the lines that a pull request changes. Its checkout is a merge commit, whose
  # first parent is the base. On main, this job writes the cache that pull requests start from.
  changes:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 2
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
      - uses: ./.github/actions/corpus
        if: github.event_name == 'pull_request'
      - if: github.event_name == 'pull_request'
        run: cargo sim hunt --diff HEAD^1 --for 5m --seed git --corpus target/corpus --allow slow --format github --out hunt
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: changes
          path: hunt
          if-no-files-found: ignore

  # Builds both programs on ARM. The job fails if a run has another fingerprint, outcome or account than on x86-64.
  arm:
    needs: changes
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
    needs: changes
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

  # The optimized server against DuckDB, with other seeds every night. The log has the statements of a failed seed.
  duckdb:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 210
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
        with:
          cache: real
          build: cargo real --version
      - run: python3 -m venv target/venv && target/venv/bin/pip install --requirement engine/tests/clients/requirements.txt
      - run: target/venv/bin/python -B engine/tests/clients/differential.py target/real/release/seedbed --first $((GITHUB_RUN_NUMBER * 300)) --seeds 300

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

  # Known vulnerabilities, licences and sources of all dependencies: .deny.toml.
  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
      - uses: EmbarkStudios/cargo-deny-action@v2

  # Other seeds every night, cut over several machines. All of them compute the same range; `merge` adds up what they found.
  sweep:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4]
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
        with:
          cache: sweep
          build: cargo sim-fast --version
      - name: Sweep
        env:
          SEEDS: ${{ inputs.seeds || '1000' }}
        run: |
          from=$((GITHUB_RUN_NUMBER * 100000))
          cargo sim-fast run --seeds "$from..$((from + SEEDS - 1))" --shard ${{ matrix.shard }}/4 --for 2h \
            --deny unreviewed --allow vacuous --shrink --format github --out part
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: part-${{ matrix.shard }}
          path: part
          if-no-files-found: ignore

  merge:
    needs: sweep
    if: always() && needs.sweep.result != 'skipped'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
        with:
          cache: dev
      - uses: actions/download-artifact@v8
        with:
          pattern: part-*
          path: parts
      - run: cargo sim merge parts --deny unreviewed --allow vacuous --format github --junit report.xml --html parts/index.html
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: report
          path: |
            report.xml
            parts
            !parts/**/*.log
            !parts/**/log.txt
          if-no-files-found: ignore

  # Divides its time over the scenarios, both generators and exploration. The run's number gives it new seeds every night.
  hunt:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2]
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
        with:
          cache: sweep
          build: cargo sim-fast --version
      - uses: ./.github/actions/corpus
      - run: |
          cargo sim-fast hunt --for 2h --seed "$GITHUB_RUN_NUMBER" --shard ${{ matrix.shard }}/2 --shrink-for 15m \
            --corpus target/corpus --allow slow --format github --junit hunt/report.xml --out hunt
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: hunt-${{ matrix.shard }}
          path: hunt
          if-no-files-found: ignore
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: corpus-${{ matrix.shard }}
          path: target/corpus
          if-no-files-found: ignore

  # Keeps the corpora of all shards in one folder. The next hunt merges them.
  corpus:
    needs: hunt
    if: ${{ !cancelled() && needs.hunt.result != 'skipped' }}
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: corpus-*
          merge-multiple: true
          path: target/corpus
      - uses: actions/cache/save@v6
        if: hashFiles('target/corpus/**') != ''
        with:
          path: target/corpus
          key: corpus-${{ github.run_id }}-${{ github.run_attempt }}
      - uses: actions/upload-artifact@v7
        with:
          name: corpus
          path: target/corpus
          overwrite: true
          if-no-files-found: ignore

  # Damage that is more than replicas can repair: much is refused then, and nothing may be wrong.
  unbounded:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
        with:
          cache: sweep
          build: cargo sim-fast --version
      - run: cargo sim-fast fuzz --profile unbounded --for 1h --allow vacuous --allow slow --shrink --format github --out part
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: unbounded
          path: part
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
