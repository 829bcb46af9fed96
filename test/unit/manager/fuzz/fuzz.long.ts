/** The long run of fuzz/fuzz.ts. SEED=N runs only that seed. */
import t from '../../../exact-tap.js';
import { fuzz } from './fuzz.js';

t.setTimeout(0);

const { SEED, LONG } = process.env;
const count = LONG === '1' ? 20 : 1;
const seeds = SEED === undefined ? Array.from({ length: count }, (_, at) => at + 2) : [+SEED];
for (const seed of seeds)
  t.test(`no input stops a manager, seed ${seed}`, { timeout: 900_000 }, (t) => fuzz(t, seed, 100));
