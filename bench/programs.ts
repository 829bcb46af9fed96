/**
 * Starts of `true` a second through the worker's executor: this build beside another one, in
 * interleaved windows of the same run. `make bench NAME=programs BASE=revision` builds the other
 * one; by hand: `node dist/bench/programs.js --base /path/to/a/built/clone`
 */
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { packageRoot } from '../test/package-root.js';
import { Remote } from './support/processes.js';
import { printTable, progress, ratios, series, spread } from './support/report.js';

const { values } = parseArgs({
  options: {
    base: { type: 'string' },
    rounds: { type: 'string', default: '10' },
    seconds: { type: 'string', default: '2' },
    slots: { type: 'string', default: '10' },
  },
});
if (values.base === undefined) {
  process.stderr.write('error: --base is missing: the folder of another build\n');
  process.exit(2);
}
const rounds = Number(values.rounds);
/** The same load for both: an older build does not have the file. */
const load = join(packageRoot(), 'dist', 'bench', 'support', 'program-load.js');
const names = ['this build', 'base'] as const;
const sides = [packageRoot(), resolve(values.base)].map((root) => ({
  remote: new Remote<{ slots: number; seconds: number }, { rate: number }>(process.execPath, [
    load,
    root,
  ]),
  rates: [] as number[],
}));
for (let round = 0; round <= rounds; round += 1) {
  progress(round > 0 ? `programs: round ${round}/${rounds}` : 'programs: warming up');
  for (const side of round % 2 === 0 ? sides : sides.toReversed()) {
    const { rate } = await side.remote.ask({
      slots: Number(values.slots),
      seconds: Number(values.seconds),
    });
    if (round > 0) side.rates.push(rate);
  }
}
progress('');
for (const side of sides) await side.remote.end();
printTable(
  `programs: median (lowest .. highest) of ${rounds} interleaved windows, ${values.slots} at once`,
  ['build', 'starts of true a second'],
  sides.map((side, at) => [names[at] as string, spread(series(side.rates))]),
);
process.stdout.write(
  `this build / base, rates within each round: ${spread(ratios(sides[0]?.rates ?? [], sides[1]?.rates ?? []))}\n`,
);
