/**
 * Managers that were just started, against managers whose code V8 has compiled: the rate of single
 * submits in each second of the first load. `node dist/bench/cold.js [--rounds 5] [--windows 6]
 * [--node-flag=--always-sparkplug]`. The flags are for the cold managers only.
 */
import { parseArgs } from 'node:util';
import type { HttpLoad, LoadResult } from './support/http-load.js';
import { Remote } from './support/processes.js';
import { QuorateProcesses } from './support/quorate.js';
import { printTable, progress, ratios, series, spread } from './support/report.js';
import { atRest } from './support/stolen.js';

const { values } = parseArgs({
  options: {
    rounds: { type: 'string', default: '5' },
    windows: { type: 'string', default: '6' },
    'node-flag': { type: 'string', multiple: true, default: [] },
  },
});
const rounds = Number(values.rounds);
const WARM_UP_SECONDS = 12;

const generator = new Remote<HttpLoad, LoadResult>(process.execPath, [
  `${import.meta.dirname}/support/http-load.js`,
]);
let tags = 0;

async function getRate(cluster: QuorateProcesses, seconds: number): Promise<number> {
  const { address } = await cluster.leader();
  await atRest();
  const result = await generator.ask({
    address,
    kind: 'quorate',
    clients: 64,
    batch: 1,
    seconds,
    tag: `w${tags++}`,
  });
  return result.operations / result.seconds;
}

const windows = Array.from({ length: Number(values.windows) }, () => ({
  cold: [] as number[],
  warm: [] as number[],
}));
const warm = await QuorateProcesses.start({ managers: 3 });
try {
  await getRate(warm, WARM_UP_SECONDS);
  for (let round = 1; round <= rounds; round += 1) {
    progress(`round ${round}/${rounds}`);
    const cold = await QuorateProcesses.start({ managers: 3, nodeFlags: values['node-flag'] });
    for (const window of windows) {
      window.cold.push(await getRate(cold, 1));
      window.warm.push(await getRate(warm, 1));
    }
    await cold.stop();
  }
} finally {
  progress('');
  await Promise.all([generator.end(), warm.stop()]);
}
printTable(
  `Single submits a second by 64 clients, median (lowest .. highest) of ${rounds} rounds`,
  ['second of load', 'cold', 'warm', 'cold / warm'],
  windows.map(({ cold, warm }, at) => [
    String(at + 1),
    spread(series(cold)),
    spread(series(warm)),
    spread(ratios(cold, warm)),
  ]),
);
