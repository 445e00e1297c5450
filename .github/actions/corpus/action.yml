name: corpus
description: Restores the corpus of the last nightly hunt to target/corpus.

runs:
  using: composite
  steps:
    - uses: actions/cache/restore@v6
      id: corpus
      with:
        path: target/corpus
        key: corpus-${{ github.run_id }}
        restore-keys: corpus-
    # GitHub evicts a cache after seven idle days, or when the quota is full.
    - name: Fall back on the last uploaded corpus
      if: steps.corpus.outputs.cache-matched-key == ''
      continue-on-error: true
      shell: bash
      env:
        GH_TOKEN: ${{ github.token }}
        ARTIFACT: corpus
      run: |
        echo "::warning::The cache has no corpus. Looking for the last uploaded one."
        run=$(gh api --method GET "repos/$GITHUB_REPOSITORY/actions/artifacts" --raw-field "name=$ARTIFACT" --jq \
          '[.artifacts[] | select(.expired | not) | .workflow_run | select(.head_repository_id == .repository_id) | .id] | max // empty')
        [ -z "$run" ] || gh run download "$run" --name "$ARTIFACT" --dir target/corpus
