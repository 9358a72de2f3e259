# Builds, tests and publishes a version tag with the steps of .ci/release. A run that is started by hand is a dry run.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+*"]
  workflow_dispatch:

permissions:
  contents: read

env:
  REGISTRY: ghcr.io/${{ github.repository_owner }}
  SOURCE_URL: ${{ github.server_url }}/${{ github.repository }}

jobs:
  test:
    uses: ./.github/workflows/nightly.yaml

  build:
    strategy:
      matrix:
        include:
          - { step: package, os: ubuntu-24.04 }
          - { step: chart, os: ubuntu-24.04 }
          - { step: image, os: ubuntu-24.04 }
          - { step: image, os: ubuntu-24.04-arm }
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - if: ${{ github.event_name == 'push' }}
        run: .ci/release check "$GITHUB_REF_NAME"
      - if: ${{ matrix.step == 'image' }}
        run: sudo apt-get update -qq && sudo apt-get install -y -qq mosquitto-clients
      - run: npm ci
      - run: .ci/release ${{ matrix.step }}
      - uses: actions/upload-artifact@v4
        with:
          name: release-${{ matrix.step }}-${{ matrix.os }}
          path: .release
          include-hidden-files: true
          if-no-files-found: error

  publish:
    needs: [test, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    permissions:
      contents: read
      packages: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/download-artifact@v4
        with:
          pattern: release-*
          merge-multiple: true
          path: .release
      - run: .ci/release publish --dry-run
      - id: published
        if: ${{ github.event_name == 'push' }}
        env:
          TOKEN: ${{ github.token }}
          NPM_TOKEN: ${{ secrets.NPM_TOKEN }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          npm config set "$(npm config get registry | cut -d: -f2-):_authToken" "$NPM_TOKEN"
          .ci/release publish
          cat .release/published >>"$GITHUB_OUTPUT"
      - if: ${{ github.event_name == 'push' }}
        uses: actions/attest-build-provenance@v3
        with:
          subject-name: ${{ steps.published.outputs.image-name }}
          subject-digest: ${{ steps.published.outputs.image-digest }}
          push-to-registry: true
      - if: ${{ github.event_name == 'push' }}
        uses: actions/attest-build-provenance@v3
        with:
          subject-name: ${{ steps.published.outputs.chart-name }}
          subject-digest: ${{ steps.published.outputs.chart-digest }}
          push-to-registry: true
