/**
 * The cost of delayed tasks: the leader's CPU use while nothing is due, and the start delay of
 * tasks that are due in the same second. `node bench/checks/delayed.ts [--tasks 1000000] [--due
 * 10000]`. Fails if the limits below are exceeded.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { QuorateClient } from '../../src/client/index.ts';
import { Worker } from '../../src/worker/index.ts';
import { cpuMs } from '../../test/support/cpu-time.ts';
import { waitFor } from '../../test/support/processes.ts';
import { number, printTable, progress } from '../../test/support/report.ts';
import { QuorateProcesses } from '../support/quorate.ts';

const MAX_IDLE_SHARE = 0.05;
const MAX_LATE_MS = 2000;
const IDLE_MS = 10_000;
const DUE_IN_MS = 20_000;
const WORKERS = 10;

const { values } = parseArgs({
  options: {
    tasks: { type: 'string', default: '1000000' },
    due: { type: 'string', default: '10000' },
  },
});
const tasks = Number(values.tasks);
const due = Number(values.due);

const quorate = await QuorateProcesses.start({ managers: 3 });
const managers = [...quorate.addresses];
const client = new QuorateClient({ managers, requestTimeout: 60_000 });
const startedMs: number[] = [];
const workers = Array.from(
  { length: WORKERS },
  (_, at) =>
    new Worker({
      nodeId: `bench-${at}`,
      managers,
      capacity: { cpuMillis: 0, memoryMiB: 0, slots: Math.ceil(due / WORKERS) },
      handlers: { noop: () => void startedMs.push(Date.now()) },
      exec: false,
      dataDir: null,
    }),
);

async function submit(
  count: number,
  when: { readonly delay: string } | { readonly runAt: number },
): Promise<void> {
  let left = count;
  const one = async (): Promise<void> => {
    while (left > 0) {
      const many = Math.min(1000, left);
      left -= many;
      progress(`${number(count - left)} of ${number(count)} tasks`);
      await client.submitMany(
        Array.from({ length: many }, () => ({
          run: { type: 'handler' as const, name: 'noop' },
          ...when,
        })),
      );
    }
  };
  await Promise.all(Array.from({ length: 4 }, one));
}

try {
  await Promise.all(workers.map((worker) => worker.start()));
  await submit(tasks, { delay: '30d' });
  const pid = quorate.pid((await quorate.leader()).id);
  progress('waiting for the submitted tasks to be flushed');
  // The leader counts as idle once it has been quiet for a second.
  let before = cpuMs(pid);
  const quiet = async (): Promise<true | null> => {
    await sleep(1000);
    const spent = cpuMs(pid) - before;
    before += spent;
    return spent < 200 ? true : null;
  };
  await waitFor('a quiet leader', quiet, 60_000);
  const from = cpuMs(pid);
  await sleep(IDLE_MS);
  const idleShare = (cpuMs(pid) - from) / IDLE_MS;

  const dueMs = Date.now() + DUE_IN_MS;
  await submit(due, { runAt: dueMs });
  if (Date.now() >= dueMs)
    throw new Error(
      `${due} tasks could not be submitted within ${DUE_IN_MS} ms: this machine is too busy for a valid measurement`,
    );

  await waitFor(
    'the start of all due tasks',
    async () => (startedMs.length >= due ? true : null),
    60_000,
    () => `${startedMs.length} of ${due}`,
  );
  const early = startedMs.filter((atMs) => atMs < dueMs - 50).length;
  const lateMs = startedMs.reduce((most, atMs) => Math.max(most, atMs - dueMs), 0);

  progress('');
  printTable(
    'Delayed tasks on three managers',
    [
      'waiting',
      'CPU of the leader while nothing is due',
      'due at once',
      'the last one starts after, ms',
    ],
    [[number(tasks), `${(idleShare * 100).toFixed(1)} %`, number(due), number(lateMs)]],
  );

  if (early > 0) throw new Error(`${early} tasks started before their time`);
  if (idleShare > MAX_IDLE_SHARE)
    throw new Error(
      `the leader took ${(idleShare * 100).toFixed(1)} % of a core while nothing was due; ${MAX_IDLE_SHARE * 100} % are allowed`,
    );
  if (lateMs > MAX_LATE_MS)
    throw new Error(
      `the last of ${due} tasks started ${lateMs} ms after its time; ${MAX_LATE_MS} are allowed`,
    );
} finally {
  await Promise.all(workers.map((worker) => worker.close()));
  await client.close();
  await quorate.stop();
}
