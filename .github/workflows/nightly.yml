name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test-all:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      image: golang:1.27-bookworm # Debian 12 has the redis-server 7.0 that tests compare with.
      options: --init --privileged # Tests mount file systems and create network interfaces.
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # The upgrade test builds the last release from the history.
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
          micromamba-binary-path: /usr/local/bin/micromamba
      - run: make tools-all test-all
        env:
          LARDER_REQUIRE_TOOLS: "1" # Fail rather than skip the tests with Redis 8.8, Valkey, RedisVL, Node.js and Kubernetes.
          LARDER_SKIP_KUBERNETES: "1" # Its scenarios need cgroup v1, and this runner has v2.
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: test-all
          path: bin/_artifacts
          if-no-files-found: ignore

  # A module that imports lardertest builds it with the newest versions that any of its dependencies need.
  latest-dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: stable
      - run: scripts/latest-dependencies.sh

  simulate:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: "1.27"
      - run: make simulate T=2h
      - run: make simulate MUTATIONS=all
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: simulate
          path: bin/simulate
          if-no-files-found: ignore
