/**
 * Many rounds of the scenario in lost-majority.ts, which also has the assertions: two of three
 * managers lose their disks, and the cluster is recovered from the third.
 */
import t from '../../../support/exact-tap.ts';
import { lostMajority } from './lost-majority.ts';

t.setTimeout(1_800_000);

const ROUNDS = Number(process.env['ROUNDS'] ?? '12');

t.test(
  `recovery from a lost majority works ${ROUNDS} times, with varying survivors and start orders (ROUNDS=50 for more)`,
  (t) => lostMajority(t, ROUNDS),
);
