/**
 * Services under the usual faults (checkers/services.ts, rollouts.ts, places.ts), beside a backlog.
 *
 * `runSeed` simulates a cluster under random load, with the faults of a profile for `faultsMs`. Its
 * `failure` is the first rule that a checker saw broken, and its `counts` show that the cases of
 * interest occurred. `thinkMs` is the mean pause of a client. `hurried: null` means that no
 * manager's clock runs at double speed.
 */
import t from '../../support/exact-tap.ts';
import { slow } from '../../support/slow.ts';
import type { ProfileName } from '../profiles.ts';
import { runSeed } from '../run.ts';

t.setTimeout(0);

const PROFILES: readonly ProfileName[] = ['quiet', 'workers', 'storm', 'crashes', 'partitions'];
const FIRST = Number(process.env['FIRST_SEED'] ?? 4);
const SEEDS = Number(process.env['SERVICE_SEEDS'] ?? 3);

slow.test('services keep their limits, and converge', async (t) => {
  const sums = {
    gaps: 0,
    returnsToFullNode: 0,
    starts: 0,
    stops: 0,
    atMaxSurge: 0,
    atMaxUnavailable: 0,
    rollbacks: 0,
    preflightFailures: 0,
    appliedTogether: 0,
    recoveries: 0,
    silent: 0,
    unhealthy: 0,
    hopeless: 0,
    writerStarts: 0,
    volumeStarts: 0,
  };
  // Any change of the product changes what a seed does, so more are run until each case was seen.
  const getSeedCount = (): number => (Object.values(sums).includes(0) ? SEEDS + 9 : SEEDS);

  for (let seed = FIRST; seed < FIRST + getSeedCount(); seed++) {
    const profile = PROFILES[seed % PROFILES.length] as ProfileName;
    const { failure, counts } = await runSeed(seed, {
      profile,
      faultsMs: 45_000,
      change: (plan) => ({ ...plan, services: true, thinkMs: 3000, clients: 1, hurried: null }),
    });
    t.equal(failure?.message, undefined, `seed ${seed}, ${profile}`);
    for (const name of Object.keys(sums) as (keyof typeof sums)[])
      sums[name] += counts[`services.${name}`] ?? 0;
  }

  for (const [name, sum] of Object.entries(sums)) t.ok(sum > 0, `${name}: ${sum}`);
});
