# Runs every scenario at its pinned seeds and at 20 fresh ones, and compares it with the reviewed snapshots.
#
# Set two repository variables (Settings > Secrets and variables > Actions > Variables):
#   SEEDBED_GIT  the git URL of Seedbed
#   SEEDBED_REF  a branch, a tag or a full commit hash; without it, the default branch
name: sim

on:
  push:
    branches: [main, master]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  scenarios:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    env:
      SEEDBED_GIT: ${{ vars.SEEDBED_GIT }}
      SEEDBED_REF: ${{ vars.SEEDBED_REF || 'HEAD' }}
    steps:
      - uses: actions/checkout@v7
      - name: Choose the commit of Seedbed
        id: seedbed
        run: |
          if [ -z "$SEEDBED_GIT" ]; then
            echo "::error::Set the repository variable SEEDBED_GIT to the git URL of Seedbed."
            exit 1
          fi
          git init --quiet --bare "$RUNNER_TEMP/seedbed"
          git -C "$RUNNER_TEMP/seedbed" fetch --quiet --depth 1 "$SEEDBED_GIT" "$SEEDBED_REF"
          echo "commit=$(git -C "$RUNNER_TEMP/seedbed" rev-parse 'FETCH_HEAD^{commit}')" >> "$GITHUB_OUTPUT"
      # The build takes many minutes, so the program is cached by that commit.
      - uses: actions/cache/restore@v6
        id: cache
        with:
          path: ~/.cargo/bin/sim
          key: sim-${{ runner.os }}-${{ runner.arch }}-${{ steps.seedbed.outputs.commit }}
      - name: Install the simulator
        if: steps.cache.outputs.cache-hit != 'true'
        env:
          RUSTFLAGS: --cfg madsim
          COMMIT: ${{ steps.seedbed.outputs.commit }}
        run: |
          rustup toolchain install stable --profile minimal
          cargo +stable install --locked --debug --git "$SEEDBED_GIT" --rev "$COMMIT" sim
      # Saved here and not at the end of the job, so that a failing scenario does not cost another build.
      - uses: actions/cache/save@v6
        if: steps.cache.outputs.cache-hit != 'true'
        with:
          path: ~/.cargo/bin/sim
          key: ${{ steps.cache.outputs.cache-primary-key }}
      - name: Run the scenarios
        run: sim run --seeds 20 --pinned --deny unreviewed --allow vacuous --format github --junit target/report.xml
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: failures
          path: |
            target/sim
            target/report.xml
            snapshots/**/*.snap.new
          if-no-files-found: ignore
