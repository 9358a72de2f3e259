name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 50
    container:
      # The script installs Debian's packages. Some tests mount small disks and create network namespaces.
      image: node:26-trixie
      options: --privileged --init
    steps:
      - uses: actions/checkout@v6
        with:
          # The upgrade tests build earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run

  # The two commands of the README on other systems.
  portable:
    strategy:
      fail-fast: false
      matrix:
        os: [windows-2025, macos-15, ubuntu-24.04-arm]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: npm ci
      - run: npm test
      - name: npm start
        if: ${{ !cancelled() }}
        shell: bash
        run: |
          npm start >start.log 2>&1 &
          trap 'cat start.log' EXIT
          curl --fail --silent --show-error --retry 180 --retry-delay 1 --retry-all-errors http://127.0.0.1:9464/readyz
