/**
 * Plays the scenarios again under the background loads of loads.ts.
 *
 * A scenario measures some figures, and `checkPlay` asserts that each is within its bound.
 */
import t from '../../support/exact-tap.ts';
import { checkPlay } from './check.ts';
import { listUnderLoad, loadScenarios } from './scenario.ts';

for (const play of (await loadScenarios()).flatMap(listUnderLoad))
  t.test(play.name, (t) => checkPlay(t, play));
