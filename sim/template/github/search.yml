# The search has fresh seeds, so it may find an older bug. Do not make it a required check.
# It runs every night, and a pull request gets a hunt in its changes. Hunts use only this project's scenarios and their variations.
# `sim help ci` says what to do when it is red.
name: __NAME__ search

on:
  pull_request:
  schedule:
    - cron: "43 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    working-directory: __FOLDER__

jobs:
  search:
    name: __SEARCH_JOB__
    runs-on: ubuntu-24.04
    # Most of this is for a build, if no release fits.
    timeout-minutes: 240
    steps:
      # A pull request is checked out as a merge commit. Its first parent is the base.
      - uses: actions/checkout@v7
        with:
          fetch-depth: 2
          # Else git sends this job's token in place of SEEDBED_TOKEN.
          persist-credentials: false
      - uses: ./.github/actions/__NAME__
        with:
          token: ${{ secrets.SEEDBED_TOKEN }}
          variables: ${{ toJSON(vars) }}
      - name: Hunt in the changes
        if: github.event_name == 'pull_request'
        run: sim hunt --diff HEAD^1 --for 2m --seed git --no-generated --allow slow --format github
      - name: Run fresh seeds
        id: fresh
        if: github.event_name != 'pull_request'
        run: sim run --seeds 20 --allow unchecked --allow vacuous --format github
      - name: Run them with other options and leaders
        if: ${{ !cancelled() && steps.fresh.outcome != 'skipped' }}
        run: sim run --vary --seeds 17 --allow unchecked --allow vacuous --allow slow --format github
      - name: Hunt
        if: ${{ !cancelled() && steps.fresh.outcome != 'skipped' }}
        run: sim hunt --for 20m --no-generated --allow slow --format github
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: failures
          path: |
            __FOLDER_PATTERN__/target/sim
            __FOLDER_PATTERN__/snapshots/**/*.snap.new
          include-hidden-files: true
          if-no-files-found: ignore
