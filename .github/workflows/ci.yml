name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  # The first verdict, within minutes. It runs as an ordinary user without any extra tools, as a
  # contributor does. The job `quick` below runs the same tests with every tool required.
  contributor:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    container:
      image: node:26-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: chown -R node . && runuser -u node -- make verify test

  # The jobs of .ci/run, side by side. Each installs its tools, and fails if a tool is missing.
  checks:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        job: [quick, simulation, e2e, features, more, slow, crash, sites, package]
    container:
      image: node:26-bookworm
      # The tests start their own Docker engine, whose storage cannot be on an overlay file system.
      options: --privileged --init --cgroupns=host --volume /tmp
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      # The clone belongs to the runner's user, and the checks run as root.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run ${{ matrix.job }}
