/**
 * Plays each scenario of this folder. See test/README.md#scenarios.
 *
 * A scenario measures some figures, and `checkPlay` asserts that each is within its bound.
 */
import t from '../../support/exact-tap.ts';
import { checkPlay } from './check.ts';
import { loadScenarios } from './scenario.ts';

for (const scenario of await loadScenarios()) t.test(scenario.name, (t) => checkPlay(t, scenario));
