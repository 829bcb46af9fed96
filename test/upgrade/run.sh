#!/usr/bin/env bash
# Builds the revision BASE, and runs every test of an upgrade from that build. Arguments, such as
# `--seed 7`, go to the test of linearizability.
set -euo pipefail
trap 'rm -rf .out/base' EXIT
bash test/support/build-revision.sh "${BASE:-baseline}"
export BASE_BUILD=.out/base TAP_TIMEOUT=400
run_tests() { node --enable-source-maps --test --test-reporter=./dist/test/reporter.js "$@"; }

SEEDS=1..20 run_tests dist/test/restarts/restarts.long.js
# These two tests spend most of their time waiting, so they can share the machine.
run_tests --test-concurrency=2 dist/test/upgrade/{store,stalled-queue}.js
run_tests --test-concurrency=1 dist/test/upgrade/{joining,backup,timelines,agent,cluster}.js
node dist/test/chaos/upgrade.js --base .out/base "$@"
