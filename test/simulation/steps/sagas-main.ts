/*
 * Plays many seeds of sagas.ts, and prints each broken promise.
 *
 *   SEEDS=1..1000 node test/simulation/steps/sagas-main.ts
 */

import { getSeeds } from '../../support/simulated/seeds.ts';
import { playSagas } from './sagas.ts';

const seeds = getSeeds(process.env['SEEDS'] ?? '1..1000');
const endingCounts: Record<string, number> = {};
let failedSeeds = 0;

for (const seed of seeds) {
  const { violations, endings } = await playSagas(seed).catch((error: Error) => ({
    violations: [error.stack],
    endings: [],
  }));
  for (const violation of violations) console.log(`seed ${seed} breaks: ${violation}`);
  if (violations.length > 0) failedSeeds++;
  for (const ending of endings) endingCounts[ending] = (endingCounts[ending] ?? 0) + 1;
}

console.log(`${failedSeeds} of ${seeds.length} seeds failed. Endings:`, endingCounts);
process.exitCode = failedSeeds === 0 ? 0 : 1;
