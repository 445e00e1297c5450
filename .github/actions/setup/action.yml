name: setup
description: Installs Rust, and builds from the cached dependencies.

inputs:
  cache:
    description: Jobs that build with the same settings share a name. Without one, nothing is cached.
    default: ""
  build:
    description: The command that builds what the cache holds.
    default: cargo sim --version
  rust:
    description: The version is pinned, because each release of clippy has new lints.
    default: "1.95.0"

runs:
  using: composite
  steps:
    - uses: actions/setup-python@v6
      with:
        python-version-file: .python-version
    - id: rust
      shell: bash
      env:
        RUST: ${{ inputs.rust }}
      run: |
        rustup toolchain install "$RUST" --profile minimal --component rustfmt,clippy
        rustup default "$RUST"
        echo "CARGO_BUILD_JOBS=$(.ci/jobs)" >> "$GITHUB_ENV"
        {
          echo 'paths<<END'
          printf '%s\n' '~/.cargo/registry/'{index,cache} target/{debug,sweep,real/release}/build
          echo END
        } >> "$GITHUB_OUTPUT"
    # Not a Rust cache action: those drop path dependencies such as sim/foldhash, and Arrow and DataFusion depend on it.
    - uses: actions/cache/restore@v6
      if: inputs.cache != ''
      id: cache
      with:
        path: ${{ steps.rust.outputs.paths }}
        key: ${{ inputs.cache }}-${{ runner.os }}-${{ runner.arch }}-${{ inputs.rust }}-${{ hashFiles('sim/foldhash/**') }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', '*/Cargo.toml', '.cargo/*') }}
        restore-keys: ${{ inputs.cache }}-${{ runner.os }}-${{ runner.arch }}-${{ inputs.rust }}-${{ hashFiles('sim/foldhash/**') }}-
    # Cargo rebuilds a path dependency whose files are newer than its build, and a checkout makes all files new.
    # Both keys cover their content, so an old date hides no change.
    - shell: bash
      run: find sim/foldhash -type f -exec touch -t 200001010000 {} +
    - shell: bash
      run: ${{ inputs.build }}
    # Saved here and not at the end of the job, so that a failing test does not cost another build.
    - uses: actions/cache/save@v6
      if: inputs.cache != '' && steps.cache.outputs.cache-hit != 'true'
      with:
        path: ${{ steps.rust.outputs.paths }}
        key: ${{ steps.cache.outputs.cache-primary-key }}
