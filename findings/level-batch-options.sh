#!/usr/bin/env bash
# abstract-level 3.1.1 on Node.js 20: batch(array, { sync: true }) gives every operation its own hidden class, unless the options are frozen.
#
# Expected: an option that applies to the whole batch costs nothing for each operation, and freezing the options changes nothing.
# Happens:  with plain options, nearly all of 1,000 equal operations differ in their hidden class. With frozen options they share one.
#           In classic-level 3.0.0, a small put then took 23 µs of CPU instead of 6 µs.
# Why:      each operation is copied by `{ ...options, ...operation }`. V8 11 clones the first object by a fast path
#           whose result does not share the transitions for added fields. A frozen object does not take that path.
# What to do: pass Object.freeze({ sync: true }).
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{"type": "module"}' > package.json
npm install --silent --no-audit --no-fund abstract-level@3.1.1
[[ $(node -v) == v20.* ]] || { npm install --silent --no-audit --no-fund node@20.20.2; PATH=$PWD/node_modules/.bin:$PATH; }

cat > show.js <<'JS'
import { AbstractLevel } from 'abstract-level';

const form = process.argv[2];
class Store extends AbstractLevel {
  async _batch(operations) {
    const changes = operations.filter((each, at) => at > 0 && !%HaveSameMap(each, operations[at - 1])).length;
    console.log(`${form}: ${changes > 900 ? 'over 900' : changes < 5 ? 'under 5' : changes} hidden classes`);
  }
}

const db = new Store({ encodings: { utf8: true } });
await db.open();
const operations = Array.from({ length: 1000 }, (_, at) => ({ type: 'put', key: `${at}`, value: 'v' }));
await db.batch(operations, form === 'frozen' ? Object.freeze({ sync: true }) : { sync: true });
JS

diff - <(for form in plain frozen; do node --allow-natives-syntax show.js $form; done) <<'SEEN'
plain: over 900 hidden classes
frozen: under 5 hidden classes
SEEN
echo 'as described'
