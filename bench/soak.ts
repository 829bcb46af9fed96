/**
 * A mixed load at a fixed rate on three managers, and their memory. Tasks are kept for ten minutes, so
 * from then on the heap should stay level. Exits with 1 if a task ends wrongly, a process dies, or
 * the states differ at the end.
 * `node bench/soak.ts [--minutes 60]`
 */
import { setTimeout as delay } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { request } from 'undici';
import { QuorateClient } from '../src/client/index.ts';
import { silentLogger } from '../src/shared/logger.ts';
import { Worker } from '../src/worker/index.ts';
import { getAnonymousMiB } from '../test/support/memory.ts';
import { number, printTable, progress } from '../test/support/report.ts';
import { ACTIVITIES, handlers, prepare } from './support/mixed-load.ts';
import { QuorateProcesses } from './support/quorate.ts';

const { values } = parseArgs({
  options: { minutes: { type: 'string', default: '60' } },
});
const minutes = Number(values.minutes);
const IDS = [1, 2, 3];
const SAMPLE_SECONDS = 5;
const WORKER_LIFE_MINUTES = 5;

const quorate = await QuorateProcesses.start({
  managers: IDS.length,
  hasDefaultLimits: true,
  flags: ['--task-retention', '10m'],
});
const managers = quorate.addresses;
const client = new QuorateClient<typeof handlers>({ managers, requestTimeout: '2m' });

async function startWorker(nodeId: string): Promise<Worker> {
  const capacity = { slots: 100 };
  const worker = new Worker({
    nodeId,
    managers,
    capacity,
    handlers,
    exec: false,
    dataDir: null,
    logger: silentLogger,
  });
  await worker.start();
  return worker;
}

/** Reads a gauge of bytes from a page of metrics. */
const readMiB = (page: string, metric: string): number =>
  Number(new RegExp(`^${metric} (\\S+)`, 'm').exec(page)?.[1]) / 2 ** 20;

/** One minute, with an element for each manager. */
interface Minute {
  /** The highest sample of its anonymous resident memory. */
  readonly residentMiB: number[];
  /** The lowest sample of its heap, which is the closest to what is alive. */
  readonly heapMiB: number[];
  /** The highest sample of what V8 has taken for its heap, with garbage and free space. */
  readonly heapTotalMiB: number[];
  /** The highest sample of the buffers outside the heap. */
  readonly buffersMiB: number[];
  readonly leader: number;
  readonly term: number;
}

const history: Minute[] = [];
const begun = new Map<string, number>();
const errors: string[] = [];
const running = new Set<Promise<unknown>>();

function track(what: string, work: Promise<unknown>): void {
  const tracked = work
    .catch((error: Error) => errors.push(`${what}: ${error.message}`))
    .finally(() => running.delete(tracked));
  running.add(tracked);
}

/** Begins everything that is due by this second of the run. */
function beginActivities(second: number): void {
  for (const [name, activity] of Object.entries(ACTIVITIES)) {
    let count = begun.get(name) ?? 0;
    for (; count < (activity.perMinute * second) / 60; count++)
      track(name, activity.run(client, `${name}-${count}`));
    begun.set(name, count);
  }
}

async function sample({ residentMiB, heapMiB, heapTotalMiB, buffersMiB }: Minute): Promise<void> {
  for (const [at, id] of IDS.entries()) {
    const keep = (list: number[], pick: typeof Math.max, value: number): void => {
      list[at] = pick(list[at] ?? value, value);
    };
    keep(residentMiB, Math.max, getAnonymousMiB(quorate.pid(id)));
    const page = await (await request(`${quorate.local.addressOf(id)}/metrics`)).body.text();
    keep(heapMiB, Math.min, readMiB(page, 'nodejs_heap_size_used_bytes'));
    keep(heapTotalMiB, Math.max, readMiB(page, 'nodejs_heap_size_total_bytes'));
    keep(buffersMiB, Math.max, readMiB(page, 'nodejs_external_memory_bytes'));
  }
}

try {
  await quorate.local.startWorker('programs').ready;
  await prepare(client);
  const workers = [await startWorker('handlers-a'), await startWorker('handlers-b')];

  const startedAt = performance.now();
  for (let at = 0; at < minutes; at++) {
    if (at % WORKER_LIFE_MINUTES === 1) {
      workers.push(await startWorker(`handlers-${at}`));
      track('closing a worker', (workers.shift() as Worker).close({ timeout: '30s' }));
    }
    const { id: leader } = await quorate.leader();
    const { term } = await client.cluster.get();
    const minute = { residentMiB: [], heapMiB: [], heapTotalMiB: [], buffersMiB: [], leader, term };
    for (let second = 60 * at + 1; second <= 60 * (at + 1); second++) {
      beginActivities(second);
      if (second % SAMPLE_SECONDS === 0) await sample(minute);
      await delay(Math.max(0, startedAt + 1000 * second - performance.now()));
    }
    quorate.local.assertNobodyDied();
    history.push(minute);
    progress(
      `minute ${at + 1}: resident ${minute.residentMiB.map(number)} MiB, heap ${minute.heapMiB.map(number)} MiB of ${minute.heapTotalMiB.map(number)}, buffers ${minute.buffersMiB.map(number)} MiB, leader ${leader}, ${errors.length} errors`,
    );
  }

  await Promise.all(running);
  const verification = await client.cluster.verify();
  await Promise.all(workers.map((worker) => worker.close()));

  progress('');
  printTable(
    `${minutes} minutes: ${errors.length} errors, and the states are ${verification.outcome}`,
    ['activity', 'times'],
    [...begun].map(([name, count]) => [name, count.toLocaleString('en-US')]),
  );
  for (const error of errors.slice(0, 20)) process.stderr.write(`${error}\n`);
  if (errors.length > 0 || verification.outcome !== 'consistent') process.exitCode = 1;
} finally {
  await client.close();
  await quorate.stop();
}
