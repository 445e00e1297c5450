name: setup
description: Installs Python and Rust, and builds from the cached dependencies.

inputs:
  cache:
    description: Jobs that build with the same settings share a name. Without one, nothing is cached.
    default: ""
  build:
    description: The command that builds what the cache holds.
    default: cargo sim --version

runs:
  using: composite
  steps:
    # This Python needs the runner's C library. The only job in a container builds a release, and needs no Python.
    - uses: actions/setup-python@v7
      if: ${{ !job.container.id }}
      with:
        python-version-file: .python-version
    # The latest patch of Cargo.toml's `rust-version`. Not `stable`, because each release of clippy has new lints.
    - id: rust
      shell: bash
      run: |
        rust=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
        rustup toolchain install "${rust:?Cargo.toml has no rust-version}" --profile minimal --component rustfmt,clippy
        rustup default "$rust"
        echo "CARGO_BUILD_JOBS=$(.ci/jobs)" >> "$GITHUB_ENV"
        {
          echo "version=$(rustc --version | cut -d ' ' -f 2)"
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
        key: ${{ inputs.cache }}-${{ runner.os }}-${{ runner.arch }}-${{ steps.rust.outputs.version }}-${{ hashFiles('sim/foldhash/**') }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', '*/Cargo.toml', '.cargo/*') }}
        restore-keys: ${{ inputs.cache }}-${{ runner.os }}-${{ runner.arch }}-${{ steps.rust.outputs.version }}-${{ hashFiles('sim/foldhash/**') }}-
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
