#!/usr/bin/env bash
# Runs a command with a temporary directory of its own. The tests kill workers, and a killed worker
# cannot remove its folders. Only empty folders are removed here, because anything else is a leak that
# somebody should look at, and may even have a file system mounted in it.
set -euo pipefail

# The name is short, because the path of a socket is limited to about 100 bytes.
TMPDIR=$(mktemp -d "${TMPDIR:-/tmp}/qXXX")
export TMPDIR
chmod 1777 "$TMPDIR"

clean_up() {
  rm -rf "$TMPDIR/node-compile-cache" # npm's cache, from Node.js 22 on
  find "$TMPDIR" -xdev -maxdepth 2 -type d -empty -delete || true
  [[ ! -e $TMPDIR ]] || echo "warning: the tests have left this in $TMPDIR:" $(ls -A "$TMPDIR") >&2
}
trap clean_up EXIT

"$@"
