#!/usr/bin/env bash
# Installs the bundlers and frameworks if their lock file has changed, and runs the named stacks.
set -euo pipefail
tools=test/compatibility/frameworks/tools
if [[ $tools/package-lock.json -nt $tools/node_modules/.package-lock.json ]]; then
  (cd "$tools" && npm ci --no-audit --no-fund --loglevel=error)
  touch "$tools/node_modules/.package-lock.json"
fi
exec node test/compatibility/frameworks/main.ts "$@"
