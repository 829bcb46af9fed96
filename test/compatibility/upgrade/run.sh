#!/usr/bin/env bash
# Builds the revision BASE, and runs every test of an upgrade from that build. Arguments, such as
# `--seed 7`, go to the test of linearizability. BASE_BUILD can name a built clone of the previous
# release, which then is not built again. So can OLDEST_BUILD for 0.12.0, and OLDER_BUILD for 0.13.0.
set -euo pipefail
builds=.out/upgrade-builds
trap 'rm -rf $builds' EXIT
build() { bash test/support/build-revision.sh "$@"; }

[[ -n ${BASE_BUILD:-} ]] || build "${BASE:-baseline}" $builds/base
export BASE_BUILD=${BASE_BUILD:-$builds/base}
# The revisions of 0.12.0 and 0.13.0, from which a user can skip to this release.
[[ -n ${OLDEST_BUILD:-} ]] || build e0ab3012e $builds/oldest
export OLDEST_BUILD=${OLDEST_BUILD:-$builds/oldest}
[[ -n ${OLDER_BUILD:-} ]] || build 6534efa95 $builds/older
make --silent build
export TAP_TIMEOUT=400 TEST_PACKAGE=1
run_tests() { node --test --test-reporter=./test/runner/reporter.ts "$@"; }

SEEDS=1..20 run_tests test/simulation/restarts/restarts.long.ts
# These two tests spend most of their time waiting, so they can share the machine.
run_tests --test-concurrency=2 test/compatibility/upgrade/{store,stalled-queue}.ts
run_tests --test-concurrency=1 test/compatibility/upgrade/{skipping,joining,backup,timelines,agent,sagas,new-rules,payloads,sweep,dashboard,rollout,cluster,installer}.ts
OLDEST_BUILD=${OLDER_BUILD:-$builds/older} run_tests test/compatibility/upgrade/skipping.ts
node test/chaos/upgrade.ts --base "$BASE_BUILD" "$@"
