#!/usr/bin/env bash
# Node.js 20.20.2: starting a child that inherits stderr makes the parent's own stderr blocking.
#
# Expected: a server whose log goes to a socket, as it does under systemd, writes that log in the
#           same way before and after it has run a helper program.
# Happens:  the child clears O_NONBLOCK on descriptors 0 to 2, and shares that flag with its parent.
#           The flag stays off after the child has ended, so the server's event loop now waits
#           whenever the reader of the log is slow.
# What to do: pass stderr as descriptor 3, and let a shell redirect it with `2>&3`.
#
# Needs Linux.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --prefix . node@20.20.2

cat > server.cjs <<'JS'
const { spawnSync } = require('node:child_process');
const { constants, readFileSync } = require('node:fs');

function report(when) {
  const [, flags] = /flags:\s+(\d+)/.exec(readFileSync('/proc/self/fdinfo/2', 'utf8'));
  console.log(`${when}: ${parseInt(flags, 8) & constants.O_NONBLOCK ? 'not blocking' : 'blocking'}`);
}

console.error('the first line of the log');
report('at first');
spawnSync('sh', ['-c', 'true 2>&3'], { stdio: ['ignore', 'ignore', 'ignore', 2] });
report('after passing stderr as descriptor 3');
spawnSync('true', { stdio: ['ignore', 'ignore', 'inherit'] });
report('after inherit');
JS

# The outer process gives the server a Unix socket as its stderr.
node_modules/.bin/node -e 'child_process.spawnSync(process.execPath, ["server.cjs"], { stdio: ["ignore", 1, "pipe"] })' > seen
diff - seen <<'SEEN'
at first: not blocking
after passing stderr as descriptor 3: not blocking
after inherit: blocking
SEEN
echo 'as described'
