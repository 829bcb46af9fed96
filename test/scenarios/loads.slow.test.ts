import { checkPlay } from './check.js';
import { listUnderLoad, loadScenarios } from './scenario.js';

for (const play of (await loadScenarios()).flatMap(listUnderLoad)) checkPlay(play);
