#!/usr/bin/env bash
# Prints the CPU time of a task beside that of the previous release, or of the revision BASE. No
# figure decides the outcome, because the machine may be busy. BASE_BUILD can name a built clone,
# which then is not built again. Arguments go to bench/payloads.ts.
set -euo pipefail
built=.out/task-cpu-base
trap 'rm -rf $built' EXIT

[[ -n ${BASE_BUILD:-} ]] || bash test/support/build-revision.sh "${BASE:-baseline}" $built
node bench/payloads.ts --base "${BASE_BUILD:-$built}" --no-peers --no-tls --managers 3 \
  --only 'caller,tiny,128 KiB' --rounds 7 --seconds 1 "$@"
