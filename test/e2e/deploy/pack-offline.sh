#!/bin/sh
# pack-offline.sh NPM ROOT: like `npm pack ROOT`, but the file includes the locked dependencies,
# because the image is built by an engine that reaches no registry.
set -eu
npm=$1 root=$2
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
file=$PWD/$("$npm" pack --ignore-scripts --silent "$root")
tar -C "$work" -xf "$file"
cd "$work/package"
cp "$root/package-lock.json" .
"$npm" ci --omit=dev --ignore-scripts --prefer-offline --no-audit --no-fund --silent
"$npm" pkg set --json bundleDependencies=true
tar -C "$work" -czf "$file" package
