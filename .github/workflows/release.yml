# Publishes a tagged version. CONTRIBUTING.md describes the repository's variable and secrets that it needs.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

concurrency: release-${{ github.ref }}

env:
  REGISTRY: ${{ vars.REGISTRY }}
  SOURCE_URL: ${{ github.server_url }}/${{ github.repository }}

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: scripts/publish.sh check "$GITHUB_REF_NAME"

  test:
    needs: check
    uses: ./.github/workflows/ci.yml

  publish:
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: write # to create the release
      packages: write # if the registry is GitHub's
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: "1.27"
          cache: false # Build releases only from the sources.
      - uses: azure/setup-helm@v4
      - uses: docker/setup-qemu-action@v3 # The image's RUN step needs the target's architecture.
      - uses: docker/setup-buildx-action@v3
      - run: make release
      - run: scripts/publish.sh prepare "$GITHUB_REF_NAME"
      - name: Log in to the registry
        run: |
          printenv REGISTRY_PASSWORD | docker login "${REGISTRY%%/*}" --username "$REGISTRY_USER" --password-stdin
          printenv REGISTRY_PASSWORD | helm registry login "${REGISTRY%%/*}" --username "$REGISTRY_USER" --password-stdin
        env:
          REGISTRY_USER: ${{ secrets.REGISTRY_USER || github.actor }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD || github.token }}
      - run: scripts/publish.sh push "$GITHUB_REF_NAME"
      - run: scripts/publish.sh announce "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
