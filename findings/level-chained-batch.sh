#!/usr/bin/env bash
# classic-level 3.0.0: a chained batch keeps a copy of all its values after write() and close().
#
# Expected: close() frees the batch's resources, as the documentation of abstract-level says, so both forms of batch() take the same memory.
# Happens:  after 300 batches of 1 MiB, each awaited and closed, the process has grown by over 150 MiB. With batch(array) it grows by under 100 MiB.
# Why:      only a finalizer frees the native batch. V8 is not told its size, and so sees no reason for a full collection.
# What to do: use the array form for large or frequent writes.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{"type": "module"}' > package.json
npm install --silent --no-audit --no-fund classic-level@3.0.0

cat > show.js <<'JS'
import { ClassicLevel } from 'classic-level';

const form = process.argv[2];
const db = new ClassicLevel(form, { valueEncoding: 'buffer' });
await db.open();
const value = Buffer.alloc(1 << 20, 1);
const before = process.memoryUsage.rss();
for (let count = 0; count < 300; count++) {
  if (form === 'array') await db.batch([{ type: 'put', key: 'a', value }]);
  else {
    const batch = db.batch().put('a', value);
    await batch.write();
    await batch.close();
  }
}
const mib = (process.memoryUsage.rss() - before) / 2 ** 20;
console.log(`${form}: ${mib > 150 ? 'over 150' : mib < 100 ? 'under 100' : mib} MiB`);
await db.close();
JS

# V8 also collects some seconds after a start, which would make the result depend on the machine's speed.
diff - <(for form in array chained; do node --no-memory-reducer show.js $form; done) <<'SEEN'
array: under 100 MiB
chained: over 150 MiB
SEEN
echo 'as described'
