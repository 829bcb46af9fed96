/**
 * Probation under the usual faults, such as failovers (mailers.ts and checkers/repeats.ts).
 * services.test.ts explains `runSeed` and its options.
 */
import t from '../../support/exact-tap.ts';
import { slow } from '../../support/slow.ts';
import type { ProfileName } from '../profiles.ts';
import { runSeed } from '../run.ts';

t.setTimeout(0);

const PROFILES: readonly ProfileName[] = ['quiet', 'crashes', 'partitions', 'workers', 'storm'];
const FIRST = Number(process.env['FIRST_SEED'] ?? 1);
const SEEDS = Number(process.env['PROBATION_SEEDS'] ?? 2);

slow.test('probation runs no job more often than its rules allow', async (t) => {
  const sums = {
    lastAttemptsOnProbation: 0,
    singleAttemptsOnProbation: 0,
    finalErrorsOnProbation: 0,
  };
  // Any change of the product changes what a seed does, so more are run until each case was seen.
  const getSeedCount = (): number => (Object.values(sums).includes(0) ? SEEDS + 9 : SEEDS);

  for (let seed = FIRST; seed < FIRST + getSeedCount(); seed++) {
    const profile = PROFILES[seed % PROFILES.length] as ProfileName;
    const { failure, counts } = await runSeed(seed, {
      profile,
      faultsMs: 20_000,
      change: (plan) => ({
        ...plan,
        services: true,
        mailers: true,
        thinkMs: 5000,
        clients: 1,
        managers: Math.min(plan.managers, 3),
        hurried: null,
        // A repeated submit would create a purged job again.
        maxFinishedTasks: 100_000,
      }),
    });
    t.equal(failure?.message, undefined, `seed ${seed}, ${profile}`);
    if (failure !== null) return;

    for (const name of Object.keys(sums) as (keyof typeof sums)[])
      sums[name] += counts[`repeats.${name}`] ?? 0;
  }

  for (const [name, sum] of Object.entries(sums)) t.ok(sum > 0, `${name}: ${sum}`);
});
