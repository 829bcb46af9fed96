name: Nightly

on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # The rotation. Each machine has a sixth of all parts, and runs those that have waited longest.
  nightly:
    runs-on: ubuntu-latest
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4, 5, 6]
    container:
      image: node:26-bookworm
      # The tests start their own Docker engine, whose storage cannot be on an overlay file system.
      options: --privileged --init --cgroupns=host --volume /tmp
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # The upgrade test builds the previous release from the history.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      # The clone belongs to the runner's user, and the checks run as root.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # The record of the previous nights tells the rotation where to continue.
      - uses: actions/cache/restore@v6
        with:
          path: .out/checks.jsonl
          key: rotation-${{ matrix.shard }}-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: rotation-${{ matrix.shard }}-
      - run: .ci/nightly TIER=rotation MINUTES=120 SHARD=${{ matrix.shard }}/6
      - uses: actions/cache/save@v6
        if: always()
        with:
          path: .out/checks.jsonl
          key: rotation-${{ matrix.shard }}-${{ github.run_id }}-${{ github.run_attempt }}
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: record-${{ matrix.shard }}-${{ github.run_attempt }}
          include-hidden-files: true
          path: |
            .out/checks.jsonl
            test/runner/checks/found-seeds.json
