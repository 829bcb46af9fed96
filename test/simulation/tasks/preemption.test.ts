/**
 * Preemptible jobs under the usual faults (checkers/preemption.ts), with and without services.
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
const FIRST = Number(process.env['FIRST_SEED'] ?? 1);
const SEEDS = Number(process.env['PREEMPTION_SEEDS'] ?? 4);

slow.test('preemption keeps every promise about tasks', async (t) => {
  let preemptions = 0;
  // Up to nine more seeds run if there have been too few preemptions.
  for (let seed = FIRST; seed < FIRST + SEEDS + (preemptions < 10 ? 9 : 0); seed++) {
    const profile = PROFILES[seed % PROFILES.length] as ProfileName;
    // Every fourth seed has services, and few jobs.
    const services = seed % 4 === 0 && { services: true, thinkMs: 1000, clients: 1, hurried: null };
    const { failure, counts } = await runSeed(seed, {
      profile,
      faultsMs: 10_000,
      change: (plan) => ({ ...plan, preemption: true, ...services }),
    });
    t.equal(failure?.message, undefined, `seed ${seed}, ${profile}`);
    preemptions += counts['preemptions'] ?? 0;
  }

  t.ok(preemptions >= 10, `${preemptions} preemptions`);
});
