/*
 * Counts how often probation rolls back a good release, and how often it catches a broken release.
 * Each seed plays one rollout (rollout.ts), in which every job must keep the promises of
 * checker.ts.
 *
 *   node test/simulation/probation/main.ts [--good 1000] [--broken 140] [--first-seed 1]
 *   [--only TROUBLE]
 */

import { parseArgs } from 'node:util';
import { BROKEN_TROUBLES, GOOD_TROUBLES, playRollout, type Trouble } from './rollout.ts';

const MAX_FALSE_SHARE = 0.003;
const MIN_CAUGHT_SHARE = 0.75;

let brokenPromiseCount = 0;

/** Prints a line for each kind of trouble, and returns the runs that were rolled back. */
async function playAll(firstSeed: number, count: number, isBroken: boolean) {
  const troubles: readonly Trouble[] = (isBroken ? BROKEN_TROUBLES : GOOD_TROUBLES).filter(
    (trouble) => trouble === (values.only ?? trouble),
  );
  const runs: Awaited<ReturnType<typeof playRollout>>[] = [];
  for (let seed = firstSeed; seed < firstSeed + count; seed++)
    runs.push(await playRollout(seed, troubles[seed % troubles.length] as Trouble, isBroken));

  for (const { seed, trouble, brokenPromises } of runs) {
    brokenPromiseCount += brokenPromises.length;
    for (const text of brokenPromises) console.log(`seed ${seed} (${trouble}) breaks: ${text}`);
  }

  for (const trouble of troubles) {
    const own = runs.filter((run) => run.trouble === trouble);
    const compared = own.filter(({ wasCompared }) => wasCompared).length;
    const times = own.flatMap(({ verdictMs }) => verdictMs ?? []).sort((a, b) => a - b);
    const median = times.length === 0 ? '' : `, after a median of ${times[times.length >> 1]} ms`;
    console.log(
      `${isBroken ? 'broken' : 'good'}, ${trouble}: ${own.length} rollouts, ${compared} compared, ${times.length} rolled back${median}`,
    );
  }
  return runs.filter(({ verdictMs }) => verdictMs !== null);
}

const { values } = parseArgs({
  options: {
    good: { type: 'string', default: '1000' },
    broken: { type: 'string', default: '140' },
    only: { type: 'string' },
    'first-seed': { type: 'string', default: '1' },
  },
});
const [good, broken, firstSeed] = [
  Number(values.good),
  Number(values.broken),
  Number(values['first-seed']),
];

const mistaken = await playAll(firstSeed, good, false);
for (const { seed, trouble } of mistaken)
  console.log(`a good release was rolled back with seed ${seed} (${trouble})`);
const caught = await playAll(firstSeed, broken, true);
console.log(
  `rolled back: ${mistaken.length} of ${good} good releases, and ${caught.length} of ${broken} broken releases`,
);

const hasPassed =
  brokenPromiseCount === 0 &&
  mistaken.length <= good * MAX_FALSE_SHARE &&
  caught.length >= broken * MIN_CAUGHT_SHARE;
process.exitCode = hasPassed ? 0 : 1;
