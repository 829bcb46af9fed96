#!/usr/bin/env bash
# Builds the revision BASE, and runs every test of an upgrade from that build. Arguments, such as
# `--seed 7`, go to the test of linearizability. BASE_BUILD can name a built clone of the previous
# release, which then is not built again. OLDER_BUILDS can list the built clones of 0.12.0 to 0.14.0.
set -euo pipefail
builds=.out/upgrade-builds
trap 'rm -rf $builds' EXIT
build() { bash test/support/build-revision.sh "$@"; }

[[ -n ${BASE_BUILD:-} ]] || build "${BASE:-baseline}" $builds/base
export BASE_BUILD=${BASE_BUILD:-$builds/base}
if [[ -z ${OLDER_BUILDS:-} ]]; then
  # The releases from which a user can skip to this release.
  for revision in e0ab3012e 6534efa95 52aee16be; do
    build $revision $builds/$revision
    OLDER_BUILDS+=" $builds/$revision"
  done
fi
make --silent build
export TAP_TIMEOUT=400 TEST_PACKAGE=1
run_tests() { node --test --test-reporter=./test/runner/reporter.ts "$@"; }

SEEDS=1..20 run_tests test/simulation/restarts/restarts.long.ts
# These two tests spend most of their time waiting, so they can share the machine.
run_tests --test-concurrency=2 test/compatibility/upgrade/{store,stalled-queue}.ts
run_tests --test-concurrency=1 test/compatibility/upgrade/{joining,backup,timelines,agent,sagas,mixed-records,payloads,sweep,dashboard,rollout,cluster,installer}.ts
for older in $OLDER_BUILDS; do OLDEST_BUILD=$older run_tests test/compatibility/upgrade/skipping.ts; done
node test/chaos/upgrade.ts --base "$BASE_BUILD" "$@"
