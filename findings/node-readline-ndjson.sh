#!/usr/bin/env bash
# Node.js 24.11.1: `readline` cuts a valid line of NDJSON in two if a string in that line contains
# U+2028. Node.js 20.20.2 does not.
#
# Expected: a file with one `JSON.stringify` on each line can be read back line by line.
# Happens:  `JSON.stringify` leaves Unicode's line separator unescaped, and `readline` ends a line
#           there. After an upgrade of Node.js, a job or log record with pasted text cannot be parsed.
# What to do: split NDJSON at the byte 0x0A yourself.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

cat > main.mjs <<'JS'
import { createReadStream, writeFileSync } from 'node:fs';
import { createInterface } from 'node:readline';

writeFileSync('jobs.ndjson', `${JSON.stringify({ text: 'one\u2028two' })}\n`);
for await (const line of createInterface({ input: createReadStream('jobs.ndjson') }))
  console.log(process.version, line.replace('\u2028', '<U+2028>'));
JS

npm install --silent --prefix older node@20.20.2
npm install --silent --prefix newer node@24.11.1
older/node_modules/.bin/node main.mjs > seen
newer/node_modules/.bin/node main.mjs >> seen
diff - seen <<'SEEN'
v20.20.2 {"text":"one<U+2028>two"}
v24.11.1 {"text":"one
v24.11.1 two"}
SEEN
echo 'as described'
