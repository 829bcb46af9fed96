/**
 * Streams on three managers, beside the polling of progress and checkpoints that they replace. One
 * worker produces 50 chunks a second for each page, and one process reads for all pages. The polling
 * runs on the base if there is one. A second table, `chats`, compares this build with the base: in
 * streams, in replays on a busy worker, and in sleeps. Exits with 1 if streams miss a goal.
 * `node bench/streams.ts [--base BUILD] [--only streams|chats] [--rounds 3] [--seconds 3]
 * [--warm-seconds 40] [--crowds 200,500,1000]`
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { cpuMs } from '../test/support/cpu-time.ts';
import { packageRoot } from '../test/support/package-root.ts';
import { Remote } from '../test/support/processes.ts';
import { printTable, progress, ratios, series, spread } from '../test/support/report.ts';
import { shuffled, takeTurns, WARM_UP_OPTION, warmUp } from '../test/support/turns.ts';
import { findProgram } from './support/programs.ts';
import { QuorateProcesses } from './support/quorate.ts';
import type { Method, Request } from './support/stream-load.ts';
import { requireAtMost } from './support/verdict.ts';

const { values } = parseArgs({
  options: {
    ...WARM_UP_OPTION,
    base: { type: 'string' },
    rounds: { type: 'string', default: '3' },
    seconds: { type: 'string', default: '3' },
    crowds: { type: 'string', default: '200,500,1000' },
    only: { type: 'string' },
  },
});
const warmSeconds = Number(values['warm-seconds']);
const windowMs = Number(values.seconds) * 1000;
const baseBuild = resolve(values.base ?? packageRoot());

const LOCKSTEP = { pages: 200, writes: 100, chunksPerWrite: 2 };
const CHAT_STEPS = 200;
const SLEEPS = 100;

async function startSide(method: Method, build: string) {
  const cluster = await QuorateProcesses.start({ root: build, managers: 3 });

  const load = findProgram('stream-load.ts');
  const startLoad = () =>
    new Remote<Request, number[]>(process.execPath, [load, method, build, ...cluster.addresses]);
  const [worker, server] = [startLoad(), startLoad()];
  await worker.ask({ type: 'startWorker' });

  const managerPids = [1, 2, 3].map((id) => cluster.pid(id));
  const pids = [
    ...managerPids,
    ...[worker, server].map(({ started }) => started.child.pid as number),
  ];
  const samples = new Map<string, number[]>();
  return {
    worker,
    server,
    startLoad,
    samples,
    getManagersCpuMs: () => managerPids.reduce((sum, pid) => sum + cpuMs(pid), 0),
    getCpuMs: () => pids.reduce((sum, pid) => sum + cpuMs(pid), 0),
    record(figure: string, value: number): void {
      samples.set(figure, [...(samples.get(figure) ?? []), value]);
    },
    async stop(): Promise<void> {
      await Promise.all([worker.end(), server.end()]);
      await cluster.stop();
    },
  };
}
type Side = Awaited<ReturnType<typeof startSide>>;

const warmUpSides = (...sides: Side[]): Promise<void> =>
  warmUp(sides, warmSeconds, ({ server }) =>
    server.ask({ type: 'measureTasks', ms: windowMs, callers: 32 }),
  );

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
  await side.server.ask({ type: 'openPages', pages, pace: isIdle ? 'idle' : 'steady' });

  await measureChunks(side, name);
  if (hasOthers) await measureOtherTasks(side, name);

  await side.server.ask({ type: 'closePages' });
}

/**
 * A slow build saves CPU by sending more chunks in each write. So here the next chunks are emitted
 * only when all pages have the previous chunks, and both builds make the same writes.
 */
async function measureLockstep({ worker, server, getManagersCpuMs, record }: Side): Promise<void> {
  const { pages, writes, chunksPerWrite } = LOCKSTEP;
  await server.ask({ type: 'openPages', pages, pace: 'lockstep' });

  const cpuBefore = getManagersCpuMs();
  for (let write = 1; write <= writes; write++) {
    await worker.ask({ type: 'emit', chunks: chunksPerWrite });
    await server.ask({ type: 'awaitChunks', chunks: pages * (1 + write * chunksPerWrite) });
  }
  const micros = (1000 * (getManagersCpuMs() - cpuBefore)) / (pages * writes * chunksPerWrite);
  record(`${pages} streams in lockstep: the managers' CPU for a chunk, µs`, micros);

  await server.ask({ type: 'closePages' });
}

async function measureReplies({ server, record }: Side): Promise<void> {
  const delays = await server.ask({ type: 'measureReplies', steps: CHAT_STEPS });
  const figure = `${CHAT_STEPS} past steps, busy worker: from a message to its first chunk, ms`;
  record(figure, percentile(delays, 0.5));
}

async function measureSleeps({ startLoad, record }: Side): Promise<void> {
  const dataDir = mkdtempSync(join(tmpdir(), 'quorate-sleeps-'));
  const agent = startLoad();
  const pid = agent.started.child.pid as number;
  try {
    await agent.ask({ type: 'startAgent', dataDir });
    // The first task only warms up.
    await agent.ask({ type: 'runSleeps', steps: SLEEPS });

    const cpuBefore = cpuMs(pid);
    await agent.ask({ type: 'runSleeps', steps: SLEEPS });
    const figure = `${SLEEPS} sleeps, embedded: CPU for a step with a sleep, ms`;
    record(figure, (cpuMs(pid) - cpuBefore) / SLEEPS);
  } finally {
    await agent.end();
    rmSync(dataDir, { recursive: true, force: true });
  }
}

/** Prints the figures of two sides. `titles` has the table's title and the sides' names. */
function report([title, ...names]: [string, string, string], own: Side, other: Side) {
  const rows = Array.from(own.samples, ([figure, ours]) => {
    const base = other.samples.get(figure);
    return {
      figure,
      ours: series(ours),
      base: base ? series(base) : null,
      ratio: base ? ratios(ours, base) : null,
    };
  });

  printTable(
    title,
    ['', ...names, 'ratio'],
    rows.map(({ figure, ours, base, ratio }) => [
      figure,
      ...[ours, base, ratio].map((cell) => (cell === null ? '-' : spread(cell))),
    ]),
  );
  return rows;
}

const MAX_RATIOS = {
  '20 streams: median delay, ms': 0.5,
  '100 idle readers: CPU, % of a core': 0.1,
};

async function compareWithPolling(): Promise<void> {
  const streams = await startSide('streams', packageRoot());
  const polling = await startSide('polling', baseBuild);
  await warmUpSides(streams, polling);

  for (let round = 0; round < Number(values.rounds); round++) {
    for (const side of shuffled([streams, polling])) {
      await measurePages(side, 20);
      await measurePages(side, 100, { isIdle: true });
    }

    await measureOtherTasks(streams, 'no streams');
    for (const pages of values.crowds.split(','))
      await measurePages(streams, Number(pages), { hasOthers: true });
  }
  await Promise.all([streams.stop(), polling.stop()]);

  const title = 'Streams of 50 chunks a second, on three managers';
  const rows = report([title, 'streams', 'polling'], streams, polling);
  for (const [name, most] of Object.entries(MAX_RATIOS)) {
    const row = rows.find(({ figure }) => figure === name);
    requireAtMost(`the ratio of "${name}"`, row?.ratio?.median, most);
  }
}

async function compareWithBase(): Promise<void> {
  const own = await startSide('streams', packageRoot());
  const base = await startSide('streams', baseBuild);
  await warmUpSides(own, base);

  const largestCrowd = Math.max(...values.crowds.split(',').map(Number));
  const measureCrowd = (side: Side) => measurePages(side, largestCrowd);
  for (const measure of [measureSleeps, measureReplies, measureLockstep, measureCrowd]) {
    for (const { side } of takeTurns([own, base], Number(values.rounds))) await measure(side);
  }
  await Promise.all([own.stop(), base.stop()]);

  report(['Streams, replays and sleeps', 'this build', 'base'], own, base);
}

if (values.only !== 'chats') await compareWithPolling();
if (values.only !== 'streams') await compareWithBase();
