/** The long run of fuzz/fuzz.ts. SEEDS=2..4 chooses the seeds. */
import t from '../../../support/exact-tap.ts';
import { getSeeds } from '../../../support/simulated/seeds.ts';
import { fuzz } from './fuzz.ts';

t.setTimeout(0);

const seeds = getSeeds(process.env['SEEDS'] ?? '2');
/** A seed takes over 20 minutes on a busy machine. This limit is only there to end a seed that hangs. */
const TIMEOUT_MS = 3_600_000;
const ROUNDS = 100;

if (seeds.length === 1) {
  const seed = Number(seeds[0]);
  t.test(`no input stops a manager, seed ${seed}`, { timeout: TIMEOUT_MS }, (t) =>
    fuzz(t, seed, ROUNDS),
  );
} else {
  // A seed takes minutes, and waits for commits most of that time. So several seeds run at once, each
  // in a process of its own. Without NODE_TEST_CONTEXT, such a process reports to us in TAP.
  t.jobs = 3;
  const { NODE_TEST_CONTEXT: _, ...inherited } = process.env;
  for (const seed of seeds) {
    const options = { env: { ...inherited, SEEDS: String(seed) }, timeout: TIMEOUT_MS };
    t.spawn(process.execPath, [import.meta.filename], options, `seed ${seed}`);
  }
}
