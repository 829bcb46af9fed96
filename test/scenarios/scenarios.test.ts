import { checkPlay } from './check.js';
import { loadScenarios } from './scenario.js';

for (const scenario of await loadScenarios()) checkPlay(scenario);
