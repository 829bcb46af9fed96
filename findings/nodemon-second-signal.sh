#!/usr/bin/env bash
# nodemon 3.1.15: one restart sends its signal twice, so a worker that treats a second signal as "stop now" loses its running jobs.
#
# Expected: a restart sends the program one signal, and waits until the program has exited.
# Happens:  nodemon signals the program, waits until the program has no child processes, and then signals the program again. Without children, the second signal follows within milliseconds. A listener from `process.once` is gone by then, so the signal kills the program.
# What to do: keep the listener, and ignore a signal that closely follows the first signal.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{"type": "module"}' > package.json
npm install --silent --no-audit --no-fund nodemon@3.1.15

cat > worker.js <<'JS'
import { appendFileSync, existsSync } from 'node:fs';

const note = (line) => appendFileSync('notes.txt', `${line}\n`);
const isFirstStart = !existsSync('notes.txt');
note('started');

if (isFirstStart) {
  setInterval(() => {}, 1000);
  process.on('SIGTERM', () => note('got SIGTERM'));
  process.once('SIGTERM', () => setTimeout(() => process.exit(), 3000));
}
JS

cat > restart.js <<'JS'
import { spawn } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';

const readNotes = () => (existsSync('notes.txt') ? readFileSync('notes.txt', 'utf8') : '');
async function waitForStarts(count) {
  while (readNotes().split('started').length <= count) await delay(100);
  await delay(500);
}

const flags = ['--no-update-notifier', '--quiet', '--signal', 'SIGTERM', 'worker.js'];
const nodemon = spawn('node_modules/.bin/nodemon', flags, { stdio: ['pipe', 'ignore', 'inherit'] });
await waitForStarts(1);
nodemon.stdin.write('rs\n');
await waitForStarts(2);
nodemon.kill();
process.stdout.write(readNotes());
JS

diff - <(timeout 60 node restart.js) <<'SEEN'
started
got SIGTERM
got SIGTERM
started
SEEN
echo 'as described'
