# The parts of `.ci/run`, each as a job of its own, and the quick tests on other platforms.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  part:
    name: ${{ matrix.part }}
    runs-on: ubuntu-24.04
    timeout-minutes: 40
    container:
      # Debian has the programs that the tests need. Node.js 20 only installs the project's own.
      image: node:20-bookworm
      # Tests mount small file systems, make network namespaces and trace system calls.
      options: --privileged --init
    strategy:
      fail-fast: false
      matrix:
        part:
          - verify
          - test
          - slow-tests
          - slow-files
          - node-22
          - node-26
          - accidents
          - tabs
          - next-app
          - upgrades
          - package
    steps:
      - uses: actions/checkout@v4
        with:
          # The tests of upgrades build earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - name: Let Git read a checkout that another user owns
        run: git config --system --add safe.directory '*'
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/run ${{ matrix.part }}

  platform:
    name: npm test on ${{ matrix.runner }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 40
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-15, windows-2025, ubuntu-24.04-arm]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 24
      - run: npm test

  alpine:
    name: npm test on Alpine
    runs-on: ubuntu-24.04
    timeout-minutes: 40
    container:
      # The packaged Node.js needs glibc, so the tests run on that of the image.
      image: node:24-alpine
      options: --init
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: npm test
