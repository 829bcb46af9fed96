#!/usr/bin/env bash
# prom-client 15.1.3 with tdigest 0.1.3: if 99 % of all calls take at most 3 ms, a summary can report a 90th percentile of over two seconds.
#
# Expected: a percentile is an estimate, but lies near the values of its rank.
# Happens:  durations in whole milliseconds, as from `Date.now()`, repeat. tdigest stores equal values as one point in the middle of their ranks, and draws a straight line to the next point.
#           A few timeouts therefore raise the percentiles far below their own ranks, to durations that no call has had.
# What to do: measure with fractions, as `startTimer` does, or use a histogram.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{"type": "module"}' > package.json
npm install --silent --no-audit --no-fund prom-client@15.1.3 tdigest@0.1.3

cat > show.js <<'JS'
import { Summary } from 'prom-client';

// Of 10,000 calls, each hundredth runs into a timeout. The others take 1, 2 or 3 ms.
const whole = Array.from({ length: 10_000 }, (_, call) => (call % 100 === 99 ? 5_000 : 1 + (call % 3)));
const withFractions = whole.map((ms, call) => ms + call / 1e6);

for (const [name, durations] of Object.entries({ whole, withFractions })) {
  const summary = new Summary({ name, help: 'Duration of calls.', percentiles: [0.5, 0.9, 0.95] });
  for (const ms of durations) summary.observe(ms);

  const percentiles = (await summary.get()).values.filter(({ labels }) => labels.quantile);
  console.log(`${name}: ${percentiles.map(({ labels, value }) => `p${labels.quantile * 100} ${Math.round(value)} ms`).join(', ')}`);
}
JS

diff - <(node show.js) <<'SEEN'
whole: p50 2 ms, p90 2208 ms, p95 3677 ms
withFractions: p50 2 ms, p90 3 ms, p95 3 ms
SEEN
echo 'as described'
