#!/usr/bin/env bash
# Builds a revision of this repository in a folder, which is .out/base unless a second argument names
# another. The name `baseline` stands for the revision in bench/baseline, because a tag does not
# travel with every clone.
set -euo pipefail
revision=$1
folder=${2:-.out/base}
[[ $revision != baseline ]] || revision=$(cat bench/baseline)
if ! git rev-parse --verify --quiet "$revision^{commit}" >/dev/null; then
  echo "error: this clone has no revision \"$revision\" (BASE=$1). Name one, as in BASE=HEAD~1." \
    'In a shallow clone, run git fetch --unshallow first.' >&2
  exit 2
fi
rm -rf "$folder" && mkdir -p "$folder"
git archive "$revision" | tar -x -C "$folder" --exclude biome.json
cd "$folder"
npm ci --no-audit --no-fund --loglevel=error --ignore-scripts
npm rebuild classic-level esbuild >/dev/null
# Up to 0.14.0, the build begins by checking the types, which takes most of its time.
npm pkg set scripts.build="$(node -p 'require("./package.json").scripts.build.replace(/^tsc /, "tsc --noCheck ")')"
npm run --silent build
