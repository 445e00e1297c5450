name: install the simulator
description: Puts the pinned simulator on the PATH, for the gate and the search.

inputs:
  token:
    description: If Seedbed's repository is private, store a token that can read it as the secret SEEDBED_TOKEN.
    default: ""
  variables:
    description: The repository's variables as JSON. They stand in for a value that is not pinned below.
    default: "{}"

runs:
  using: composite
  steps:
    - name: Choose the commit of Seedbed
      id: seedbed
      shell: bash
      # A seed repeats with the same commit and Rust version. To upgrade, copy both from `sim --version`.
      # A nightly or beta Rust needs its date.
      # Write the values here: pull requests from forks get no repository variables.
      env:
        SEEDBED_GIT: __URL__
        SEEDBED_REF: __COMMIT__
        SEEDBED_RUST: __TOOLCHAIN__
        SEEDBED_TOKEN: ${{ inputs.token }}
      run: |
        if [ -n "$SEEDBED_TOKEN" ]; then
          git config --global "credential.$SEEDBED_GIT.helper" \
            "!f() { echo username=x-access-token; echo password=\$SEEDBED_TOKEN; }; f"
        fi
        commit=$SEEDBED_REF
        if [[ ! $commit =~ ^[0-9a-f]{40}$ ]]; then
          git init --quiet --bare "$RUNNER_TEMP/seedbed"
          git -C "$RUNNER_TEMP/seedbed" fetch --quiet --depth 1 "${SEEDBED_GIT:?write the git URL into this action}" "$commit"
          commit=$(git -C "$RUNNER_TEMP/seedbed" rev-parse 'FETCH_HEAD^{commit}')
        fi
        printf '%s\n' "git=$SEEDBED_GIT" "commit=$commit" "rust=$SEEDBED_RUST" >> "$GITHUB_OUTPUT"
    # A build can take over an hour, so the program is cached. Forks can read this cache, and then need no token.
    - uses: actions/cache/restore@v6
      id: cache
      with:
        path: ~/seedbed
        key: sim-${{ runner.os }}-${{ runner.arch }}-${{ steps.seedbed.outputs.commit }}-${{ steps.seedbed.outputs.rust }}
    - name: Download the simulator, or build it if no release fits
      if: steps.cache.outputs.cache-hit != 'true'
      shell: bash
      env:
        URL: ${{ steps.seedbed.outputs.git }}
        COMMIT: ${{ steps.seedbed.outputs.commit }}
        RUST: ${{ steps.seedbed.outputs.rust }}
        SEEDBED_TOKEN: ${{ inputs.token }}
      run: |
        bash "$GITHUB_WORKSPACE/.github/install-sim.sh" --prefix ~/seedbed --rev "$COMMIT" --rust "$RUST" \
          "${URL:?write the git URL into this action}"
    # Saved here and not at the end of the job, so that a failing scenario does not cost another build.
    - uses: actions/cache/save@v6
      if: steps.cache.outputs.cache-hit != 'true'
      with:
        path: ~/seedbed
        key: ${{ steps.cache.outputs.cache-primary-key }}
    - shell: bash
      run: echo ~/seedbed/bin >> "$GITHUB_PATH"
