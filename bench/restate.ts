/**
 * Durable steps, children, signals and sleeps beside Restate. Each side has three servers, and one
 * process for its callers and its handlers. The sides take turns.
 * `--server` is the program in the npm package `@restatedev/restate-server-linux-x64`.
 * `node dist/bench/restate.js --server PATH [--rounds 3] [--only PATTERN]`
 */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { packageRoot } from '../test/support/package-root.ts';
import { Remote } from '../test/support/processes.ts';
import {
  printTable,
  progress,
  ratios,
  series,
  spread,
  writeResult,
} from '../test/support/report.ts';
import type { DurableLoad } from './support/durable-loads.ts';
import { peer } from './support/peers.ts';
import { QuorateProcesses } from './support/quorate.ts';
import { startRestate } from './support/restate.ts';

/** `warm` is the number of rounds that are not counted. The default is 1. */
const LOADS: Readonly<Record<string, DurableLoad & { readonly warm?: number }>> = {
  'a step, in runs of 10': { handler: 'steps', count: 10, runs: 30, warm: 4 },
  'a step, in a run of 1,000': { handler: 'steps', count: 1000 },
  'a step, in 64 runs at once': { handler: 'steps', count: 10, runs: 6, callers: 64, warm: 2 },
  'a step with `undo`, in runs of 10': { handler: 'undoableSteps', count: 10, runs: 30 },
  'a child, with 1,000 at once': { handler: 'fanOut', count: 1000, runs: 2 },
  'a child, one after another': { handler: 'children', count: 100 },
  'the same in 64 runs at once': { handler: 'children', count: 10, callers: 64 },
  'from a signal to the next step': { handler: 'signals', count: 10 },
  'a signal after 1,000 steps': { handler: 'signals', count: 10, pastSteps: 1000 },
  'a step and a sleep of 1 ms': { handler: 'sleeps', count: 100 },
  'a step and a sleep after 1,000 steps': { handler: 'sleeps', count: 50, pastSteps: 1000 },
  'a step and a sleep after 5,000 steps': {
    handler: 'sleeps',
    count: 20,
    pastSteps: 5000,
    warm: 0,
  },
};

const { values } = parseArgs({
  options: {
    server: { type: 'string' },
    rounds: { type: 'string', default: '3' },
    only: { type: 'string', default: '' },
  },
});
if (values.server === undefined)
  throw new Error("--server must name Restate's server, as bench/README.md describes");
const theirs = peer<object, number>('restate.mjs');
if (theirs === null) throw new Error("the peers' packages are missing: use `make bench`");

const version = execFileSync(values.server, ['--version'], { encoding: 'utf8' }).match(
  /[\d.]+/,
)?.[0];
const restate = await startRestate(values.server);
const quorate = await QuorateProcesses.start({ managers: 3 });
const ours = new Remote<object, number>(process.execPath, [
  join(import.meta.dirname, 'support/durable-application.js'),
  packageRoot(),
]);

const compare = async (name: string, { warm = 1, ...load }: (typeof LOADS)[string]) => {
  const request = { load, managers: quorate.addresses, ports: restate.ports };
  const ourMs: number[] = [];
  const theirMs: number[] = [];
  const sides = [
    { application: ours, samples: ourMs },
    { application: theirs, samples: theirMs },
  ];

  for (let round = 1 - warm; round <= Number(values.rounds); round++) {
    progress(`${name}: round ${round}/${values.rounds}`);
    for (const { application, samples } of sides.reverse()) {
      const ms = await application.ask(request);
      if (round > 0) samples.push(ms);
    }
  }
  return { name, quorate: series(ourMs), restate: series(theirMs), ratio: ratios(ourMs, theirMs) };
};

try {
  const rows = [];
  for (const [name, load] of Object.entries(LOADS)) {
    if (name.match(values.only)) rows.push(await compare(name, load));
  }

  progress('');
  printTable(
    `Milliseconds on three nodes, median (lowest .. highest) of ${values.rounds} interleaved rounds`,
    ['', 'Quorate', `Restate ${version}`, 'ratio'],
    rows.map((row) => [row.name, ...[row.quorate, row.restate, row.ratio].map(spread)]),
  );
  if (values.only === '') writeResult('restate', { version, rows });
} finally {
  await Promise.all([ours.end(), theirs.end()]);
  await Promise.all([quorate.stop(), restate.stop()]);
}
