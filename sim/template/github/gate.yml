# The gate has fixed seeds, so it fails only if a commit has changed something. It compares each scenario with its reviewed
# snapshots, and runs only what the scenario's author wrote.
# `sim help ci` says what to do when it is red.
name: __NAME__

# Add no schedule: GitHub disables the whole file of a scheduled workflow after 60 idle days.
on:
  push:
    branches: [main, master]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    working-directory: __FOLDER__

jobs:
  scenarios:
    # The name of the check. It differs for each project of a repository.
    name: __GATE_JOB__
    runs-on: ubuntu-24.04
    # Most of this is for a build, if no release fits.
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v7
        with:
          # Else git sends this job's token in place of SEEDBED_TOKEN.
          persist-credentials: false
      - uses: ./.github/actions/__NAME__
        with:
          token: ${{ secrets.SEEDBED_TOKEN }}
          variables: ${{ toJSON(vars) }}
      - name: Run the scenarios
        run: sim run --seeds 1..20 --pinned --cells --allow vacuous --format github --junit target/report.xml
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: failures
          path: |
            __FOLDER_PATTERN__/target/sim
            __FOLDER_PATTERN__/target/report.xml
            __FOLDER_PATTERN__/snapshots/**/*.snap.new
          include-hidden-files: true
          if-no-files-found: ignore
