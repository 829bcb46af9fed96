#!/usr/bin/env bash
# Builds a revision of this repository in .out/base. The name `baseline` stands for the revision in
# bench/baseline, because a tag does not travel with every clone.
set -euo pipefail
revision=$1
[[ $revision != baseline ]] || revision=$(cat bench/baseline)
if ! git rev-parse --verify --quiet "$revision^{commit}" >/dev/null; then
  echo "error: this clone has no revision \"$revision\" (BASE=$1). Name one, as in BASE=HEAD~1." \
    'In a shallow clone, run git fetch --unshallow first.' >&2
  exit 2
fi
rm -rf .out/base && mkdir -p .out/base
git archive "$revision" | tar -x -C .out/base --exclude biome.json
cd .out/base
npm ci --no-audit --no-fund --loglevel=error --ignore-scripts
npm rebuild classic-level esbuild >/dev/null
npm run --silent build
