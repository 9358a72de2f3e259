# Runs the release tests, which include all that .ci/run leaves out, and searches for faults with new seeds.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  release-tests:
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4, 5, 6]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      # Some tests mount small disks and create network namespaces.
      image: node:26-trixie
      options: --privileged --init
    steps:
      - uses: actions/checkout@v6
        with:
          # The upgrade tests build earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/install
      - run: apt-get install -y -qq --no-install-recommends btrfs-progs
      # The test of the chart installs Helm with it.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: npm ci
      - run: npm run test:release -- --shard ${{ matrix.shard }}/${{ strategy.job-total }}
        env:
          SHOALMQ_NO_SKIPS: 1
      - uses: actions/upload-artifact@v4
        if: ${{ failure() }}
        with:
          name: results-${{ matrix.shard }}
          path: test/results/release

  search:
    # A release calls this workflow for a verdict, which new seeds cannot give.
    if: ${{ github.workflow == 'Nightly' }}
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: node:26-trixie
      options: --privileged --init
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/install
      - run: apt-get install -y -qq --no-install-recommends btrfs-progs
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: npm ci
      - run: npm run fuzz -- --for 1h
        env:
          SHOALMQ_NO_SKIPS: 1
      - uses: actions/upload-artifact@v4
        if: ${{ failure() }}
        with:
          name: search
          path: test/results/fuzz
