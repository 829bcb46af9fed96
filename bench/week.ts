/**
 * What an ordinary pace costs. The other benchmarks fill a cluster with thousands of tasks a second,
 * so their tasks share records and log entries more than the tasks of most users do.
 *
 * 1. Each kind of work is stored at three paces. Exits with 1 if a slow pace takes more than twice
 *    the bytes of the fast pace.
 * 2. A real manager starts on a week of tasks that arrived at one a second. Exits with 1 if the
 *    manager does not keep them all in the smallest heap of sizing.md.
 *
 * `node bench/week.ts [--tasks 600000] [--rounds 3]`
 */
import { cpSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { QuorateClient } from '../src/client/index.ts';
import { cpuMs } from '../test/support/cpu-time.ts';
import { getAnonymousMiB } from '../test/support/memory.ts';
import { packageRoot } from '../test/support/package-root.ts';
import { end, freePorts, start, temporary, waitFor } from '../test/support/processes.ts';
import { number, printTable, progress, series, spread } from '../test/support/report.ts';
import { PacedCluster } from './support/paced-cluster.ts';
import { LOADS, type Load, prepare } from './support/paced-loads.ts';
import { findCommand } from './support/package.ts';
import { requireAtLeast, requireAtMost } from './support/verdict.ts';

const { values } = parseArgs({
  options: {
    tasks: { type: 'string', default: '600000' },
    rounds: { type: 'string', default: '3' },
  },
});
const WEEK_TASKS = Number(values.tasks);
const SAMPLE_TASKS = 2000;
const SMALLEST_HEAP_MIB = 256;
/** By then, retention has made its first passes, and the manager has shrunk its heap. */
const REST_MS = 20_000;

interface Pace {
  readonly tasksAtOnce: number;
  readonly pauseMs: number;
}
const FAST: Pace = { tasksAtOnce: 100, pauseMs: 20 };
const ONE_A_SECOND: Pace = { tasksAtOnce: 1, pauseMs: 1000 };
const ONE_A_MINUTE: Pace = { tasksAtOnce: 1, pauseMs: 60_000 };

/** The stored records, by the beginning of their keys (docs/internals/state.md). */
const RECORD_KINDS = { tasks: /^[tf]\//, histories: /^(i|w|tl)\//, events: /^hp?\// };

const root = temporary('week');
const emptyDirectory = join(root, 'empty');
const [port] = await freePorts(1);
const address = `127.0.0.1:${port}`;
const url = `http://${address}`;

async function startManager(directory: string, nodeFlags: readonly string[] = []) {
  const command = [findCommand(packageRoot()), 'manager', '--data-dir', directory];
  const flags = ['--name', 'm', '--initial-cluster', `m=${address}`];
  const manager = start(process.execPath, [...nodeFlags, ...command, ...flags]);
  const isReady = async () => (await fetch(`${url}/readyz`)).ok || null;
  await waitFor('the start of the manager', isReady, 120_000, manager.said);
  return manager;
}

async function fill(name: string, load: Load, pace: Pace, tasks: number): Promise<PacedCluster> {
  progress(`filling: ${name}`);
  cpSync(emptyDirectory, join(root, name), { recursive: true });
  const cluster = await PacedCluster.open(join(root, name));
  prepare(cluster);

  for (let first = 0; first < tasks; first += pace.tasksAtOnce) {
    const orders = Array.from({ length: pace.tasksAtOnce }, (_, offset) => first + offset);
    load(cluster, orders);
    await cluster.elapse(pace.pauseMs);
  }
  return cluster;
}

/** The bytes for each task, by the kind of record. */
async function measureBytes(name: string, load: Load, pace: Pace): Promise<Map<string, number>> {
  const cluster = await fill(`${name}-${pace.pauseMs}`, load, pace, SAMPLE_TASKS);
  const bytes = new Map<string, number>();
  const add = (kind: string, size: number) =>
    bytes.set(kind, (bytes.get(kind) ?? 0) + size / SAMPLE_TASKS);

  for await (const [key, value] of await cluster.scan()) {
    const [kind] = Object.entries(RECORD_KINDS).find(([, pattern]) => pattern.test(key)) ?? [];
    if (kind !== undefined) add(kind, key.length + value.length);
  }
  const { headBytes } = cluster.state.finished;
  if (headBytes > 0) add('summaries in memory', headBytes);

  await cluster.close();
  return bytes;
}

async function comparePaces() {
  const rows: { figure: string; bytes: number[] }[] = [];
  for (const [name, load] of Object.entries(LOADS)) {
    const byPace: Map<string, number>[] = [];
    for (const pace of [FAST, ONE_A_SECOND, ONE_A_MINUTE])
      byPace.push(await measureBytes(name, load, pace));
    for (const kind of byPace[0]?.keys() ?? [])
      rows.push({ figure: `${name}: ${kind}`, bytes: byPace.map((each) => each.get(kind) ?? 0) });
  }
  return rows;
}

/** Starts a manager on the week, and returns its figures by their names. */
async function measureManager(): Promise<Record<string, number>> {
  const startedAt = performance.now();
  const manager = await startManager(join(root, 'week'), [
    `--max-old-space-size=${SMALLEST_HEAP_MIB}`,
  ]);
  const pid = manager.child.pid as number;
  const ofStart = { 'start, ms': performance.now() - startedAt, 'start, CPU ms': cpuMs(pid) };

  await sleep(REST_MS);
  const metrics = await (await fetch(`${url}/metrics`)).text();
  const heapBytes = Number(/^nodejs_heap_size_used_bytes\S* (\d+)/m.exec(metrics)?.[1]);
  const memory = { 'resident, MiB': getAnonymousMiB(pid), 'heap in use, MiB': heapBytes / 2 ** 20 };

  const client = new QuorateClient({ managers: [url] });
  const measureSearch = async (filter: { label: string } | { text: string }): Promise<number> => {
    const before = cpuMs(pid);
    const found = await client.listTasks(filter);
    if (found.length !== 1) throw new Error(`a search has found ${found.length} tasks`);
    return cpuMs(pid) - before;
  };
  const order = Math.floor(WEEK_TASKS / 2);
  const figures = {
    'tasks kept': (await client.cluster.get()).tasks.succeeded,
    ...ofStart,
    ...memory,
    'search by label, CPU ms': await measureSearch({ label: `order=${order}` }),
    'search by text, CPU ms': await measureSearch({ text: `user${order}@` }),
  };

  await client.close();
  await end(manager);
  return figures;
}

async function measureWeek() {
  await (await fill('week', LOADS.plain, ONE_A_SECOND, WEEK_TASKS)).close();
  // The first start lets LevelDB finish its work, and is not counted.
  await end(await startManager(join(root, 'week')));

  const rounds: Record<string, number>[] = [];
  for (let round = 0; round < Number(values.rounds); round++) rounds.push(await measureManager());
  return Object.keys(rounds[0] ?? {}).map((figure) => ({
    figure,
    ours: series(rounds.map((figures) => figures[figure] as number)),
  }));
}

await end(await startManager(emptyDirectory));

const paces = await comparePaces();
printTable(
  'Bytes for each task',
  ['', '5,000 a second', 'one a second', 'one a minute'],
  paces.map(({ figure, bytes }) => [figure, ...bytes.map(number)]),
);

const rows = await measureWeek();
printTable(
  `A manager with a heap of ${SMALLEST_HEAP_MIB} MiB, after ${WEEK_TASKS} tasks at one a second`,
  ['', 'this build'],
  rows.map(({ figure, ours }) => [figure, spread(ours)]),
);

const growths = paces.map(({ bytes }) => Math.max(...bytes) / (bytes[0] as number));
requireAtMost('the largest size at a slow pace over the fast pace', Math.max(...growths), 2);
requireAtLeast('the number of tasks kept', rows[0]?.ours.lowest, WEEK_TASKS);
