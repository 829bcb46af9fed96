#!/usr/bin/env bash
# tsx 4.23.18: if a program is busy for a moment when SIGTERM or SIGINT arrives, the `tsx` command kills it, and its listener never runs.
#
# Expected: as under `node`, the signal waits until the event loop is free, and the program's listener then shuts down gracefully.
# Happens:  tsx runs the program in a child process, which must confirm each signal from its event loop. tsx waits 30 ms, passes the signal on, waits another 30 ms, and sends SIGKILL. So a job that computes for a tenth of a second can be cut off. The exit code is 143, as after an ordinary SIGTERM.
# What to do: start workers and servers with `node --import tsx`, which needs no second process.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{"type": "module"}' > package.json
npm install --silent --no-audit --no-fund tsx@4.23.18

cat > job.ts <<'TS'
const alive = setInterval(() => {}, 1000);
process.once('SIGTERM', () => {
  console.log('cleaned up');
  clearInterval(alive);
});

console.log('working');
const end = Date.now() + 2000;
while (Date.now() < end);
console.log('job finished');
TS

cat > show.js <<'JS'
import { spawn } from 'node:child_process';
import { once } from 'node:events';

for (const [program, ...args] of [['node', '--import', 'tsx'], ['node_modules/.bin/tsx']]) {
  const child = spawn(program, [...args, 'job.ts']);
  let output = '';
  child.stdout.on('data', (text) => { output += text; });
  child.stdout.once('data', () => child.kill('SIGTERM'));
  const [code] = await once(child, 'close');
  console.log(`${[program, ...args].join(' ')}: ${output.trim().replaceAll('\n', ', ')}; exit code ${code}`);
}
JS

diff - <(node show.js) <<'SEEN'
node --import tsx: working, job finished, cleaned up; exit code 0
node_modules/.bin/tsx: working; exit code 143
SEEN
echo 'as described'
