/**
 * Plays the scenarios again under the background loads of loads.ts.
 *
 * A scenario measures some figures, and `checkPlay` asserts that each is within its bound.
 */
import t from '../../support/exact-tap.js';
import { checkPlay } from './check.js';
import { listUnderLoad, loadScenarios } from './scenario.js';

for (const play of (await loadScenarios()).flatMap(listUnderLoad))
  t.test(play.name, (t) => checkPlay(t, play));
