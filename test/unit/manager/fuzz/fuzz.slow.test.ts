/** The short run of fuzz/fuzz.ts. fuzz.long.ts has more seeds and rounds. */
import t from '../../../support/exact-tap.ts';
import { fuzz } from './fuzz.ts';

t.setTimeout(300_000);

const SEED = 1;
const ROUNDS = 2;

t.test('no input stops a manager', { timeout: 300_000 }, (t) => fuzz(t, SEED, ROUNDS));
