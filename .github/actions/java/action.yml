name: java
description: Installs Java and Maven, for the tests with Kafka and Debezium.

runs:
  using: composite
  steps:
    - uses: actions/setup-java@v6
      with:
        distribution: temurin
        java-version: "25"
    # The runner's own Maven fetches this release.
    - shell: bash
      working-directory: ${{ runner.temp }}
      env:
        VERSION: "3.10.3"
      run: |
        mvn --batch-mode --quiet dependency:copy "-Dartifact=org.apache.maven:apache-maven:$VERSION:tar.gz:bin" -DoutputDirectory=.
        tar -x -z -f "apache-maven-$VERSION-bin.tar.gz"
        echo "$PWD/apache-maven-$VERSION/bin" >> "$GITHUB_PATH"
