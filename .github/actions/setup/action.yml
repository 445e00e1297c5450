name: setup
description: Installs Rust and restores the build of the dependencies.

inputs:
  cache:
    description: Jobs that build with the same settings share a name.
    required: true

runs:
  using: composite
  steps:
    - id: rust
      shell: bash
      run: |
        rustup toolchain install stable --profile minimal --component rustfmt,clippy
        rustup default stable
        echo "version=$(rustc --version | cut -d ' ' -f 2)" >> "$GITHUB_OUTPUT"
        echo "CARGO_INCREMENTAL=0" >> "$GITHUB_ENV"
    # Not a Rust cache action: those drop path dependencies such as sim/vendor, and Arrow and DataFusion depend on it.
    - uses: actions/cache@v6
      with:
        path: |
          ~/.cargo/registry/index
          ~/.cargo/registry/cache
          target/debug/.fingerprint
          target/debug/build
          target/debug/deps
          target/sweep/.fingerprint
          target/sweep/build
          target/sweep/deps
          target/real/debug/.fingerprint
          target/real/debug/build
          target/real/debug/deps
        key: ${{ inputs.cache }}-${{ runner.os }}-${{ runner.arch }}-${{ steps.rust.outputs.version }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', '*/Cargo.toml', '.cargo/*', 'sim/vendor/**') }}
    # Cargo rebuilds a path dependency whose files are newer than its build, and a checkout makes all files new.
    # The cache key covers their content, so an old date hides no change.
    - shell: bash
      run: find sim/vendor -type f -exec touch -t 200001010000 {} +
