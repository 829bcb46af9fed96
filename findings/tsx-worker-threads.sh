#!/usr/bin/env bash
# tsx 4.23.18: under `node --import tsx`, a worker thread can load TypeScript on Node.js 22.22.3, but not on 20.20.2.
#
# Expected: a thread inherits `--import tsx`, so a pool that runs jobs in threads can load the same modules as the main thread.
# Happens:  on the older release, tsx is imported in the thread, but registers its hooks only in the main thread. The thread fails with ERR_UNKNOWN_FILE_EXTENSION. The same code therefore works or fails depending on the machine's Node.js.
# What to do: start the thread with a JavaScript file that registers `tsx/esm` before it imports the job.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{"type": "module"}' > package.json
npm install --silent --no-audit --no-fund tsx@4.23.18

# Node.js cannot run an enum by itself, so only tsx can make this file work.
cat > job.ts <<'TS'
enum Outcome { Done = 'the job ran' }
console.log(process.version, Outcome.Done);
TS

cat > main.ts <<'TS'
import { Worker } from 'node:worker_threads';

new Worker(new URL('./job.ts', import.meta.url)).on('error', (error: NodeJS.ErrnoException) =>
  console.log(process.version, error.code),
);
TS

run_on() { npx --yes --silent --package "node@$1" -- node --import tsx main.ts; }

diff - <(run_on 20.20.2; run_on 22.22.3) <<'SEEN'
v20.20.2 ERR_UNKNOWN_FILE_EXTENSION
v22.22.3 the job ran
SEEN
echo 'as described'
