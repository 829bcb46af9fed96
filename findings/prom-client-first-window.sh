#!/usr/bin/env bash
# prom-client 15.1.3: in the first window of a summary, the earliest values count five times as much as the latest, so a slow start outweighs what follows.
#
# Expected: with `maxAgeSeconds: 600` and `ageBuckets: 5`, as in the README, all values in the window have the same weight.
# Happens:  the five buckets begin as one shared object, which gets each value once for every bucket that has not been replaced yet.
#           For ten minutes after a deploy, the new version looks slower than it is. The same traffic has the right percentiles in a later window.
# What to do: do not judge a release by the first window of a summary. Use a histogram for that.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{"type": "module"}' > package.json
npm install --silent --no-audit --no-fund prom-client@15.1.3 tdigest@0.1.3

cat > show.js <<'JS'
import { Summary } from 'prom-client';

let seconds = 0;
Date.now = () => seconds * 1000;
const summary = new Summary({ name: 'call_ms', help: 'Duration of calls.', percentiles: [0.9], maxAgeSeconds: 600, ageBuckets: 5 });

// There is one call a second. The first 45 of 590 calls are slow, which is less than 8 %.
for (const [window, start] of [['first', 0], ['later', 1_200]]) {
  for (let call = 1; call <= 590; call++) {
    seconds = start + call;
    summary.observe((call <= 45 ? 900 : 20) + call / 1e6);
  }
  const [p90] = (await summary.get()).values;
  console.log(`${window} window: p90 ${Math.round(p90.value)} ms`);
}
JS

diff - <(node show.js) <<'SEEN'
first window: p90 900 ms
later window: p90 20 ms
SEEN
echo 'as described'
