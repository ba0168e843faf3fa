# The parts of `.ci/run`, each as a job of its own, and the quick tests on other platforms.
# The nightly run and a release have all parts of `.ci/run all`, the seeded bugs and the models.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "43 1 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  gate:
    name: ${{ matrix.part }}
    runs-on: ubuntu-24.04
    timeout-minutes: 40
    # Debian has the programs that the tests need.
    container: &debian
      image: node:26-bookworm
      # Tests mount small file systems, make network namespaces and trace system calls.
      options: --privileged --init
    strategy:
      fail-fast: false
      matrix:
        part: [test, verify, slow-tests, slow-files, upgrade, installation]
    steps: &steps
      - uses: actions/checkout@v7
        with:
          # The tests of upgrades build earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - name: Let Git read a checkout that another user owns
        run: git config --system --add safe.directory '*'
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - name: Get the scenarios of etcd/raft
        uses: actions/checkout@v7
        with:
          repository: etcd-io/raft
          ref: v3.7.0
          path: .kommander/etcd-raft
          persist-credentials: false
      - run: ETCD_RAFT_DATA="$PWD/.kommander/etcd-raft" .ci/run ${{ matrix.part }}

  nightly:
    name: ${{ matrix.part }}
    if: &nightly github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container: *debian
    strategy:
      fail-fast: false
      matrix:
        part:
          - nightly-files
          - compiler
          - oldest-node
          - search
          - compare-releases
          - accidents
          - tabs
          - next-app
          - package
    steps: *steps

  proofs:
    name: ${{ matrix.part }}
    if: *nightly
    runs-on: ubuntu-24.04
    # The most that GitHub allows.
    timeout-minutes: 360
    container: *debian
    strategy:
      fail-fast: false
      matrix:
        part: [seeded-bugs, models]
    steps: *steps

  platform:
    name: npm test on ${{ matrix.runner }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 40
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-15, windows-2025, ubuntu-24.04-arm]
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - run: npm test

  alpine:
    name: npm test on Alpine
    runs-on: ubuntu-24.04
    timeout-minutes: 40
    container:
      # The packaged Node.js needs glibc, so the tests run on that of the image.
      image: node:26-alpine
      options: --init
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: npm test
