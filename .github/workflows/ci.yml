name: CI

on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call: # The release workflow tests tags.

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    env:
      GOCACHE: /root/go-build
    container:
      image: golang:1.27-bookworm # Debian 12 has the redis-server 7.0 that tests compare with.
      options: --init --privileged # Tests mount file systems and create network interfaces.
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # Some tests build earlier releases from the history.
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - id: go
        run: echo "version=$(go env GOVERSION)" >>"$GITHUB_OUTPUT"
      - uses: actions/cache@v4
        if: github.ref_type != 'tag' # Test releases from the sources alone.
        with:
          path: |
            /go/pkg/mod
            /root/go-build
          # The compiled dependencies are most of the gain, so the cache is renewed only when they or Go change.
          key: go-${{ runner.arch }}-${{ steps.go.outputs.version }}-${{ hashFiles('**/go.sum', 'Makefile') }}
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
          micromamba-binary-path: /usr/local/bin/micromamba
      - run: .ci/run
        env:
          LARDER_REQUIRE_TOOLS: "1" # Fail rather than skip the tests with Redis 8.8, Valkey, RedisVL and Node.js.
          LARDER_TEST_RELEASE: ${{ github.ref_type == 'tag' && '1' || '' }} # Run all browser tests.
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: test
          path: bin/_artifacts
          if-no-files-found: ignore
