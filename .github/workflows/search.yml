# The search: fresh seeds every night. A red job is a finding, which may be older than any recent commit. It blocks no merge.
# Its size is what somebody can read: at 0.3 % of the short seeds, a night has about six findings. sim/docs/ci.md says what to do.
name: search

on:
  pull_request:
  schedule:
    - cron: "47 3 * * *"
  workflow_dispatch:

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}-${{ github.event_name }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

permissions:
  contents: read

env:
  CARGO_TERM_COLOR: always

# Each timeout allows for a build without a cache, as in ci.yml. The run's number gives each night other seeds.
jobs:
  # A hunt that prefers the scenarios that a pull request changes. Its checkout is a merge commit, whose first parent is the base.
  changes:
    if: github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 2
      - uses: ./.github/actions/setup
        with:
          cache: dev
      - run: cargo sim hunt --diff HEAD^1 --for 5m --seed git --format github --out hunt
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: changes
          path: hunt
          if-no-files-found: ignore

  # A finding stops no later step.
  seeds:
    if: github.event_name != 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
        with:
          cache: dev
      # A prime factor gives each night another cell of a matrix.
      - run: echo "FROM=$((GITHUB_RUN_NUMBER * 100003))" >> "$GITHUB_ENV"
      - name: Generated scenarios
        if: ${{ !cancelled() && env.FROM != '' }}
        run: cargo sim fuzz --seeds "$FROM..$((FROM + 1999))" --allow vacuous --shrink --format github --out found/generated
      - run: echo "STORMS=$(git grep --files-with-matches -E '^(\[\[storm\]\]|storm =)' -- 'scenarios/*.toml' | xargs)" >> "$GITHUB_ENV"
      - name: Written storms
        if: ${{ !cancelled() && env.FROM != '' }}
        run: |
          # shellcheck disable=SC2086 # Each path is an argument.
          cargo sim run $STORMS --allow unchecked --seeds "$FROM..$((FROM + 4))" --allow vacuous --shrink --format github --out found/storms
      # Much is refused then, and nothing may be wrong.
      - name: Damage beyond repair
        if: ${{ !cancelled() && env.FROM != '' }}
        run: |
          # shellcheck disable=SC2086 # Each path is an argument.
          cargo sim run $STORMS --profile unbounded --allow unchecked --seeds "$FROM..$((FROM + 4))" --allow vacuous --shrink --format github --out found/unbounded
      # One seed cannot make every check of a scenario. The gate demands those.
      - name: Written scenarios
        if: ${{ !cancelled() && env.FROM != '' }}
        run: cargo sim run --allow unchecked --seeds "$FROM..$FROM" --allow vacuous --shrink --format github --out found/written
      - name: Written scenarios with other options and leaders
        if: ${{ !cancelled() && env.FROM != '' }}
        run: cargo sim run --vary --allow unchecked --seeds "$FROM..$FROM" --allow vacuous --shrink --format github --out found/varied
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: found
          path: found
          if-no-files-found: ignore

  # Takes generated, written, varied and explored runs in turn.
  hunt:
    if: github.event_name != 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
        with:
          cache: dev
      - run: |
          cargo sim hunt --for 20m --jobs 2 --seed "$GITHUB_RUN_NUMBER" --format github --out hunt
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: hunt
          path: hunt
          if-no-files-found: ignore

  # The optimized server against DuckDB and PostgreSQL, with other seeds every night. The log has the statements of a failed seed.
  duckdb:
    if: github.event_name != 'pull_request'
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
      - run: sudo apt-get update -qq && sudo apt-get install -qq -y postgresql
      - run: target/venv/bin/python -B engine/tests/clients/values.py target/real/release/seedbed --first $((GITHUB_RUN_NUMBER * 2000)) --seeds 2000

  # A new advisory or a yanked crate needs no commit of ours, so this check is not in ci.yml.
  advisories:
    if: github.event_name != 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          rust-version: stable
          command: check advisories
