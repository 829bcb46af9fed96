#!/usr/bin/env bash
# classic-level 3.0.0 (LevelDB 1.20): while a bulk load is running, compactRange() for a single key rewrites the newly loaded data again and again.
#
# Expected: compactRange() compacts the tables that hold the range at the time of the call, once.
# Happens:  a load writes 160 MiB in ascending order, and rewrites the key `head` in each batch. A compaction of that key alone takes five or more rounds in level 0, and each round rewrites what the earlier rounds have written. The call returns normally, and no data is lost.
# Why:      after a round, LevelDB continues from the last key of a table that it has just compacted, even if that key lies beyond the range. Each new table has both `head` and a higher key, so that table still seems to overlap the rest of the range. Meanwhile the manual compaction takes the place of the automatic compactions that would shrink level 1.
# What to do: compact between loads. Or let each batch delete an unused key that sorts after all data, and count those keys down: `~999`, `~998`, and so on. The compaction then needs only one or two rounds.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{"type": "module"}' > package.json
npm install --silent --no-audit --no-fund classic-level@3.0.0

cat > show.js <<'JS'
import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { ClassicLevel } from 'classic-level';

const value = randomBytes(4 << 20);

async function countRounds(name, listExtraOperations) {
  const db = new ClassicLevel(name, { valueEncoding: 'buffer' });
  let compaction;
  for (let number = 100; number < 140; number++) {
    await db.batch([
      { type: 'put', key: 'head', value: Buffer.from(String(number)) },
      { type: 'put', key: `record/${number}`, value },
      ...listExtraOperations(number),
    ]);
    if (number === 108) compaction = db.compactRange('head', 'head');
  }
  await compaction;
  await db.close();

  const rounds = readFileSync(`${name}/LOG`, 'latin1').match(/Manual compaction at level-0 .*stop at '/g).length;
  console.log(`${name}: ${rounds >= 5 ? 'five or more rounds' : rounds <= 2 ? 'one or two rounds' : `${rounds} rounds`}`);
}

await countRounds('plain', () => []);
await countRounds('countdown', (number) => [{ type: 'del', key: `~${999 - number}` }]);
JS

diff - <(node show.js) <<'SEEN'
plain: five or more rounds
countdown: one or two rounds
SEEN
echo 'as described'
