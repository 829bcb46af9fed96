/**
 * Streams on three managers, beside the polling of progress and checkpoints that they replace. One
 * worker produces 50 chunks a second for each page, and one process reads for all pages. The polling
 * runs on the base if there is one. Exits with 1 if streams miss a goal.
 * `node dist/bench/streams.js [--base BUILD] [--rounds 3] [--seconds 3] [--crowds 200,500]`
 */
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { cpuMs } from '../test/support/cpu-time.js';
import { packageRoot } from '../test/support/package-root.js';
import { Remote } from '../test/support/processes.js';
import {
  printTable,
  progress,
  ratios,
  series,
  spread,
  writeResult,
} from '../test/support/report.js';
import type { QuorateProcesses } from './support/quorate.js';
import type { Method, Request } from './support/stream-load.js';
import { requireAtMost } from './support/verdict.js';

const { values } = parseArgs({
  options: {
    base: { type: 'string' },
    rounds: { type: 'string', default: '3' },
    seconds: { type: 'string', default: '3' },
    crowds: { type: 'string', default: '200,500' },
  },
});
const windowMs = Number(values.seconds) * 1000;
const samples = new Map<string, Record<Method, number[]>>();

async function startSide(method: Method, build: string) {
  const support = await import(join(build, 'dist/bench/support/quorate.js'));
  const cluster: QuorateProcesses = await support.QuorateProcesses.start({ managers: 3 });

  const load = join(packageRoot(), 'dist/bench/support/stream-load.js');
  const startLoad = () =>
    new Remote<Request, number[]>(process.execPath, [load, method, build, ...cluster.addresses]);
  const [worker, server] = [startLoad(), startLoad()];
  await worker.ask({ type: 'startWorker' });
  await server.ask({ type: 'measureTasks', ms: windowMs, callers: 32 });

  const pids = [
    ...[1, 2, 3].map((id) => cluster.pid(id)),
    ...[worker, server].map(({ started }) => started.child.pid as number),
  ];
  return {
    server,
    getCpuMs: () => pids.reduce((sum, pid) => sum + cpuMs(pid), 0),
    record(figure: string, value: number): void {
      const sides = samples.get(figure) ?? { streams: [], polling: [] };
      sides[method].push(value);
      samples.set(figure, sides);
    },
    async stop(): Promise<void> {
      await Promise.all([worker.end(), server.end()]);
      await cluster.stop();
    },
  };
}
type Side = Awaited<ReturnType<typeof startSide>>;

const percentile = (list: readonly number[], share: number): number =>
  list.toSorted((a, b) => a - b)[Math.floor(list.length * share)] ?? Number.NaN;

async function measureChunks({ server, getCpuMs, record }: Side, name: string): Promise<void> {
  progress(name);
  // The first window only warms up.
  await server.ask({ type: 'measureChunks', ms: windowMs / 2 });

  const [cpuBefore, startedAt] = [getCpuMs(), performance.now()];
  const delays = await server.ask({ type: 'measureChunks', ms: windowMs });
  const elapsedMs = performance.now() - startedAt;

  record(`${name}: CPU, % of a core`, (100 * (getCpuMs() - cpuBefore)) / elapsedMs);
  if (delays.length === 0) return;
  record(`${name}: chunks a second`, (1000 * delays.length) / elapsedMs);
  record(`${name}: median delay, ms`, percentile(delays, 0.5));
  record(`${name}: 99th percentile, ms`, percentile(delays, 0.99));
}

async function measureOtherTasks({ server, record }: Side, name: string): Promise<void> {
  const ms = windowMs / 2;
  const single = await server.ask({ type: 'measureTasks', ms, callers: 1 });
  const mean = single.reduce((sum, each) => sum + each, 0) / single.length;
  record(`${name}: mean time of another task, ms`, mean);

  const startedAt = performance.now();
  const { length } = await server.ask({ type: 'measureTasks', ms, callers: 32 });
  const perSecond = (1000 * length) / (performance.now() - startedAt);
  record(`${name}: other tasks a second, 32 callers`, perSecond);
}

async function measurePages(side: Side, pages: number, { isIdle = false, hasOthers = false } = {}) {
  const name = `${pages} ${isIdle ? 'idle readers' : 'streams'}`;
  await side.server.ask({ type: 'openPages', pages, isIdle });

  await measureChunks(side, name);
  if (hasOthers) await measureOtherTasks(side, name);

  await side.server.ask({ type: 'closePages' });
}

const streams = await startSide('streams', packageRoot());
const polling = await startSide('polling', resolve(values.base ?? packageRoot()));
for (let round = 0; round < Number(values.rounds); round++) {
  for (const side of [streams, polling]) {
    await measurePages(side, 20);
    await measurePages(side, 100, { isIdle: true });
  }

  await measureOtherTasks(streams, 'no streams');
  for (const pages of values.crowds.split(','))
    await measurePages(streams, Number(pages), { hasOthers: true });
}
await Promise.all([streams.stop(), polling.stop()]);

const rows = Array.from(samples, ([figure, { streams: ours, polling: base }]) => ({
  figure,
  ours: series(ours),
  base: base.length === 0 ? null : series(base),
  ratio: base.length === 0 ? null : ratios(ours, base),
}));
printTable(
  'Streams of 50 chunks a second, on three managers',
  ['', 'streams', 'polling', 'ratio'],
  rows.map(({ figure, ours, base, ratio }) => [
    figure,
    ...[ours, base, ratio].map((cell) => (cell === null ? '-' : spread(cell))),
  ]),
);
writeResult('streams', { rows });

const MAX_RATIOS = {
  '20 streams: median delay, ms': 0.5,
  '100 idle readers: CPU, % of a core': 0.1,
};
for (const [name, most] of Object.entries(MAX_RATIOS)) {
  const row = rows.find(({ figure }) => figure === name);
  requireAtMost(`the ratio of "${name}"`, row?.ratio?.median, most);
}
