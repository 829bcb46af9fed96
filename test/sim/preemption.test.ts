/** Preemptible jobs under the usual faults (checkers/preemption.ts), with and without services. */
import t from '../exact-tap.js';
import { slow } from '../slow.js';
import type { ProfileName } from './profiles.js';
import { runSeed } from './run.js';

t.setTimeout(0);

const PROFILES: readonly ProfileName[] = ['quiet', 'workers', 'storm', 'crashes', 'partitions'];
const FIRST = Number(process.env['FIRST_SEED'] ?? 1);
const SEEDS = Number(process.env['PREEMPTION_SEEDS'] ?? 4);

slow.test('preemption keeps every promise about tasks', async (t) => {
  let stops = 0;
  // Up to nine more seeds run if there have been too few preemptions.
  for (let seed = FIRST; seed < FIRST + SEEDS + (stops < 10 ? 9 : 0); seed++) {
    const profile = PROFILES[seed % PROFILES.length] as ProfileName;
    const services = seed % 4 === 0 && { services: true, thinkMs: 1000, clients: 1, hurried: null };
    const { failure, counts } = await runSeed(seed, {
      profile,
      faultsMs: 10_000,
      change: (plan) => ({ ...plan, preemption: true, ...services }),
    });
    t.equal(failure?.message, undefined, `seed ${seed}, ${profile}`);
    stops += counts['preemptions'] ?? 0;
  }

  t.ok(stops >= 10, `${stops} preemptions`);
});
