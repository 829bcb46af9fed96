#!/usr/bin/env bash
# Builds the revision BASE, and runs every test of an upgrade from that build. Arguments, such as
# `--seed 7`, go to the test of linearizability. BASE_BUILD can name a built clone of the previous
# release, which then is not built again.
set -euo pipefail
builds=.out/upgrade-builds
trap 'rm -rf $builds' EXIT
build() { bash test/support/build-revision.sh "$@"; }

[[ -n ${BASE_BUILD:-} ]] || build "${BASE:-baseline}" $builds/base
export BASE_BUILD=${BASE_BUILD:-$builds/base}
# The revision of 0.12.0.
[[ -n ${OLDEST_BUILD:-} ]] || build e0ab3012e $builds/oldest
export OLDEST_BUILD=${OLDEST_BUILD:-$builds/oldest}
export TAP_TIMEOUT=400
run_tests() { node --enable-source-maps --test --test-reporter=./dist/test/runner/reporter.js "$@"; }

SEEDS=1..20 run_tests dist/test/simulation/restarts/restarts.long.js
# These two tests spend most of their time waiting, so they can share the machine.
run_tests --test-concurrency=2 dist/test/compatibility/upgrade/{store,stalled-queue}.js
run_tests --test-concurrency=1 dist/test/compatibility/upgrade/{skipping,joining,backup,timelines,agent,sagas,new-rules,dashboard,rollout,cluster,installer}.js
node dist/test/chaos/upgrade.js --base "$BASE_BUILD" "$@"
