/**
 * One round of the scenario in lost-majority.ts, which also has the assertions.
 * lost-majority.long.ts runs many rounds.
 */
import t from '../../../support/exact-tap.ts';
import { lostMajority } from './lost-majority.ts';

t.setTimeout(300_000);

t.test(
  "when two of three managers are replaced by empty ones, they wait, and recover restores the survivor's data",
  (t) => lostMajority(t, 1),
);
