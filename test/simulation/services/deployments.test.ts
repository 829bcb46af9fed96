/**
 * Deployments under the usual faults, such as failovers (checkers/deployments.ts).
 * services.test.ts explains `runSeed` and its options.
 */
import t from '../../support/exact-tap.ts';
import { slow } from '../../support/slow.ts';
import type { ProfileName } from '../profiles.ts';
import { runSeed } from '../run.ts';

t.setTimeout(0);

const PROFILES: readonly ProfileName[] = ['quiet', 'crashes', 'partitions', 'workers', 'storm'];
const FIRST = Number(process.env['FIRST_SEED'] ?? 5);
const SEEDS = Number(process.env['DEPLOYMENT_SEEDS'] ?? 3);

slow.test('an application runs one whole file', async (t) => {
  const sums = {
    deployed: 0,
    takenBack: 0,
    superseded: 0,
    rolledBack: 0,
    resumed: 0,
    keptDatabases: 0,
  };
  // Any change of the product changes what a seed does, so more are run until each case was seen.
  const getSeedCount = (): number => (Object.values(sums).includes(0) ? SEEDS + 9 : SEEDS);

  for (let seed = FIRST; seed < FIRST + getSeedCount(); seed++) {
    const profile = PROFILES[seed % PROFILES.length] as ProfileName;
    const { failure, counts } = await runSeed(seed, {
      profile,
      faultsMs: 60_000,
      change: (plan) => ({
        ...plan,
        services: true,
        deployments: true,
        thinkMs: 5000,
        clients: 1,
        hurried: null,
      }),
    });
    t.equal(failure?.message, undefined, `seed ${seed}, ${profile}`);
    for (const name of Object.keys(sums) as (keyof typeof sums)[])
      sums[name] += counts[`deployments.${name}`] ?? 0;
  }

  for (const [name, sum] of Object.entries(sums)) t.ok(sum > 0, `${name}: ${sum}`);
});
