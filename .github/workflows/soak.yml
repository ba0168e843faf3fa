# Runs the tests at full size, from a new seed each week. The log begins with the command that repeats them.
name: Soak

on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  soak:
    runs-on: ubuntu-24.04
    # The most that GitHub allows.
    timeout-minutes: 360
    container:
      # As in ci.yml.
      image: node:26-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Let Git read a checkout that another user owns
        run: git config --system --add safe.directory '*'
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: .ci/run soak
