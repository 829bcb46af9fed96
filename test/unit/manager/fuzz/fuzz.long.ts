/** The long run of fuzz/fuzz.ts. SEED=N runs only that seed. */
import t from '../../../exact-tap.js';
import { fuzz } from './fuzz.js';

t.setTimeout(0);

const { SEED, LONG } = process.env;
/** A seed takes over 20 minutes on a busy machine. This limit is only there to end a seed that hangs. */
const TIMEOUT_MS = 3_600_000;

if (SEED !== undefined || LONG !== '1') {
  const seed = Number(SEED ?? 2);
  t.test(`no input stops a manager, seed ${seed}`, { timeout: TIMEOUT_MS }, (t) =>
    fuzz(t, seed, 100),
  );
} else {
  // A seed takes minutes, and waits for commits most of that time. So several seeds run at once, each
  // in a process of its own. Without NODE_TEST_CONTEXT, such a process reports to us in TAP.
  t.jobs = 3;
  const { NODE_TEST_CONTEXT: _, ...inherited } = process.env;
  for (let seed = 2; seed <= 21; seed++) {
    const options = { env: { ...inherited, SEED: String(seed) }, timeout: TIMEOUT_MS };
    t.spawn(process.execPath, [import.meta.filename], options, `seed ${seed}`);
  }
}
