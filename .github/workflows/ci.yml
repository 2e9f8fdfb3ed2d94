name: CI

on:
  push:
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: golang:1.26-bookworm # Debian 12 has the redis-server 7.0 that tests compare with.
      options: --init --privileged # Tests mount file systems and create network interfaces.
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # make test-deploy compares with earlier commits.
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: test
          path: bin/_artifacts
          if-no-files-found: ignore
