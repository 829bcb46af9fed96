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
  # The first verdict, within minutes. It runs as an ordinary user, as a contributor does.
  quick:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    container:
      image: node:20-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: chown -R node . && runuser -u node -- make verify test

  test:
    runs-on: ubuntu-latest
    # .ci/run may take 60 minutes. The limit only catches a hang.
    timeout-minutes: 90
    container:
      image: node:20-bookworm
      # The tests start their own Docker engine, whose storage cannot be on an overlay file system.
      options: --privileged --init --cgroupns=host --volume /tmp
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: .ci/run
