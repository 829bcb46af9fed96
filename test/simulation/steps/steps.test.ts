/**
 * Handlers with steps under the usual faults (checkers/steps.ts). The other load is light.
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

const PROFILES: readonly ProfileName[] = ['storm', 'workers', 'storm', 'partitions'];
const FIRST = Number(process.env['FIRST_SEED'] ?? 1);
const SEEDS = Number(process.env['STEP_SEEDS'] ?? 3);

slow.test('steps run once when stored, and suspended tasks resume, under storms', async (t) => {
  const sums = { stored: 0, repeated: 0, replayed: 0, stale: 0, signals: 0, children: 0 };
  for (let seed = FIRST; seed < FIRST + SEEDS; seed++) {
    const profile = PROFILES[seed % PROFILES.length] as ProfileName;
    const { failure, counts } = await runSeed(seed, {
      profile,
      faultsMs: 10_000,
      change: (plan) => ({ ...plan, steps: true, thinkMs: 3000, clients: 2, hurried: null }),
    });
    t.equal(failure?.message, undefined, `seed ${seed}, ${profile}`);
    for (const name of Object.keys(sums) as (keyof typeof sums)[])
      sums[name] += counts[`steps.${name}`] ?? 0;
  }

  for (const [name, sum] of Object.entries(sums)) t.ok(sum > 0, `${name}: ${sum}`);
});
