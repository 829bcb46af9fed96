/**
 * Three managers and a worker with their defaults, beside those of the build in `--base`: their
 * memory during and after a load of small tasks, and the rates that a smaller memory could cost.
 * The builds take turns. `node dist/bench/steady.js --base CLONE [--node 24] [--tasks 120000]
 * [--rounds 6] [--rest 60] [--only TEXT,TEXT]`
 */
import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { cpuMs } from '../test/support/cpu-time.js';
import { fetchNode } from '../test/support/fetch-node.js';
import { getAnonymousMiB } from '../test/support/memory.js';
import { packageRoot } from '../test/support/package-root.js';
import { temporary } from '../test/support/processes.js';
import {
  printTable,
  progress,
  ratios,
  series,
  spread,
  writeResult,
} from '../test/support/report.js';
import { atRest } from '../test/support/stolen.js';
import { createInput } from './support/payload.js';
import { script } from './support/sides.js';

const release = String(Number.parseInt(process.versions.node, 10));
const { values } = parseArgs({
  options: {
    base: { type: 'string' },
    node: { type: 'string', default: release },
    tasks: { type: 'string', default: '120000' },
    rounds: { type: 'string', default: '6' },
    rest: { type: 'string', default: '60' },
    only: { type: 'string', default: '' },
  },
});

if (values.base === undefined) throw new Error('name the other build with --base');
if (values.node !== release) {
  const bin = fetchNode(Number(values.node));
  if (bin === null) throw new Error(`npm could not fetch Node.js ${values.node}`);
  process.exit(
    spawnSync(join(bin, 'node'), process.argv.slice(1), { stdio: 'inherit' }).status ?? 1,
  );
}

const [tasks, rounds] = [Number(values.tasks), Number(values.rounds)];

const MAX_UNFINISHED = 5000;
/** `share` is the number of tasks, as a part of `--tasks`. */
const SMALL = { name: '1 KiB', inputBytes: 1024, callers: 100, batch: 1, share: 1 };
type Load = typeof SMALL;
const OTHERS: Load[] = [
  { name: 'arrays of 100', inputBytes: 128, callers: 4, batch: 100, share: 1 },
  { name: '16 KiB', inputBytes: 16 << 10, callers: 32, batch: 1, share: 1 / 10 },
  { name: '128 KiB', inputBytes: 128 << 10, callers: 32, batch: 1, share: 1 / 50 },
];
const isWanted = ({ name }: Load): boolean =>
  values.only.split(',').some((text) => name.includes(text));

const handlers = join(temporary('steady'), 'handlers.mjs');
writeFileSync(handlers, 'export default { count: async ({ rows }) => rows.length };');

async function startSide(root: string) {
  const build: typeof import('./support/quorate.js') = await import(script(root, 'quorate.js'));
  const cluster = await build.QuorateProcesses.start({ managers: 3, hasDefaultLimits: true });
  const worker = cluster.local.startWorker('steady', ['--handlers', handlers, '--slots', '200']);
  await worker.ready;
  const samples = new Map<string, number[]>();
  return {
    cluster,
    worker,
    samples,
    peakMiB: 0,
    sumManagers: (read: (pid: number) => number): number =>
      [1, 2, 3].reduce((sum, id) => sum + read(cluster.pid(id)), 0),
    record: (figure: string, value: number) =>
      samples.set(figure, [...(samples.get(figure) ?? []), value]),
  };
}
const sides = [await startSide(packageRoot()), await startSide(resolve(values.base))] as const;
type Side = (typeof sides)[0];

async function runWindow(side: Side, load: Load): Promise<void> {
  const { client } = side.cluster.local;
  const count = Math.ceil((tasks * load.share) / rounds / load.batch) * load.batch;
  const inputs = Array.from({ length: 64 }, () => createInput(load.inputBytes));
  const countSucceeded = async (): Promise<number> => (await client.cluster.get()).tasks.succeeded;
  const before = await countSucceeded();

  await atRest();
  const [startedAt, usedMs] = [performance.now(), side.sumManagers(cpuMs)];
  let [sent, finished] = [0, 0];
  const next = () => ({
    run: {
      type: 'handler' as const,
      name: 'count',
      input: inputs[sent++ % inputs.length] as never,
    },
  });
  const callers = Array.from({ length: load.callers }, async () => {
    while (sent < count)
      if (sent - finished > MAX_UNFINISHED) await sleep(20);
      else if (load.batch === 1) await client.submit(next());
      else await client.submitMany(Array.from({ length: load.batch }, next));
  });

  while (finished < count) {
    await sleep(sent < count ? 100 : 10);
    finished = (await countSucceeded()) - before;
    side.peakMiB = Math.max(side.peakMiB, side.sumManagers(getAnonymousMiB));
  }
  await Promise.all(callers);

  side.record(`${load.name}, tasks a second`, (1000 * count) / (performance.now() - startedAt));
  const cpuUs = 1000 * (side.sumManagers(cpuMs) - usedMs);
  side.record(`${load.name}, the managers' CPU µs a task`, cpuUs / count);
}

async function measureRate(load: Load): Promise<void> {
  for (let round = 1; round <= rounds; round++) {
    progress(`${load.name}, round ${round}/${rounds}`);
    for (const side of round % 2 === 0 ? sides : sides.toReversed()) await runWindow(side, load);
  }
}

function recordMemory(when: string): void {
  for (const { record, sumManagers, worker } of sides) {
    record(`three managers ${when}, MiB`, sumManagers(getAnonymousMiB));
    record(`the worker ${when}, MiB`, getAnonymousMiB(worker.pid));
  }
}

try {
  recordMemory('when new');
  if (isWanted(SMALL)) {
    await measureRate(SMALL);
    for (const { record, peakMiB } of sides) record('three managers at the peak, MiB', peakMiB);
    progress('two tasks a second');
    for (let count = 0; count < 2 * Number(values.rest); count++) {
      for (const { cluster } of sides)
        await cluster.local.client.submit('count', createInput(SMALL.inputBytes));
      await sleep(500);
    }
    recordMemory(`${values.rest} s later`);
  }
  for (const load of OTHERS.filter(isWanted)) await measureRate(load);
  recordMemory('after all loads');
} finally {
  progress('');
  for (const { cluster } of sides) await cluster.stop();
}

const rows = Array.from(sides[0].samples, ([figure, ours]) => {
  const base = sides[1].samples.get(figure) ?? [];
  return { figure, ours: series(ours), base: series(base), ratio: ratios(ours, base) };
});
printTable(
  `${tasks} tasks in ${rounds} rounds, on Node.js ${release}`,
  ['', 'this build', 'base', 'ratio'],
  rows.map(({ figure, ours, base, ratio }) => [figure, ...[ours, base, ratio].map(spread)]),
);
if (values.only === '') writeResult(`steady-node${release}`, { tasks, rounds, rows });
