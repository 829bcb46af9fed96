#!/usr/bin/env bash
# Node.js 20.20.2: after a server has removed its old Unix socket with `rmSync`, a linked package
# cannot find its dependencies.
#
# Expected: removing a socket has nothing to do with loading modules.
# Happens:  if the most recent stat was of a socket, the loader stops following symbolic links. A
#           package that pnpm or `npm link` has linked then searches the wrong node_modules.
# What to do: remove a stale socket with `unlinkSync`, which does not stat the socket.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --prefix . node@20.20.2

# This is pnpm's layout: a package lies beside its dependencies, and the application has a link.
mkdir -p app/node_modules store/node_modules/{library,dependency}
echo 'module.exports = require("dependency")' > store/node_modules/library/index.js
echo 'module.exports = "loaded"' > store/node_modules/dependency/index.js
ln -s ../../store/node_modules/library app/node_modules/library

cat > app/main.cjs <<'JS'
const method = process.argv[2];
const server = require('node:net').createServer().listen('control.sock', () => {
  require('node:fs')[method]('control.sock');
  try {
    console.log(`${method}: ${require('library')}`);
  } catch (error) {
    console.log(`${method}: ${error.message.split('\n')[0]}`);
  }
  server.close();
});
JS

diff - <(for method in unlinkSync rmSync; do node_modules/.bin/node app/main.cjs $method; done) <<'SEEN'
unlinkSync: loaded
rmSync: Cannot find module 'dependency'
SEEN
echo 'as described'
