/**
 * 100,000 schedules: what they cost while nothing is due, in CPU time of the leader, and how soon
 * 10,000 tasks start that come due in the same second. `node dist/bench/schedules.js [--schedules
 * 100000] [--due 10000] [--seconds 10]`
 */
import { parseArgs } from 'node:util';
import { QuorateClient } from '../src/client/index.js';
import type { ScheduleBody } from '../src/protocol/schemas/schedules.js';
import { sleep, systemClock } from '../src/shared/clock.js';
import { silentLogger } from '../src/shared/logger.js';
import { Worker } from '../src/worker/index.js';
import { cpuMs } from '../test/support/cpu-time.js';
import { number, printTable, progress } from '../test/support/report.js';
import { QuorateProcesses } from './support/quorate.js';

const { values } = parseArgs({
  options: {
    schedules: { type: 'string', default: '100000' },
    due: { type: 'string', default: '10000' },
    seconds: { type: 'string', default: '10' },
  },
});
const [schedules, due, seconds] = [
  Number(values.schedules),
  Number(values.due),
  Number(values.seconds),
];
const CALLERS = 64;
const task = { run: { type: 'handler', name: 'noop' } } as const;

const quorate = await QuorateProcesses.start({ managers: 3 });
const client = new QuorateClient({ managers: quorate.addresses });
const started: number[] = [];
const worker = new Worker({
  nodeId: 'w',
  managers: quorate.addresses,
  handlers: {
    noop: () => {
      started.push(systemClock.wallMs());
    },
  },
  capacity: { slots: due },
  logger: silentLogger,
  dataDir: null,
});

/** Creates `count` schedules, CALLERS at a time. */
async function put(count: number, getBody: (at: number) => ScheduleBody): Promise<void> {
  let next = 0;
  const caller = async (): Promise<void> => {
    while (next < count) {
      if (next % 1000 === 0)
        progress(
          `schedules: ${next.toLocaleString('en-US')} of ${count.toLocaleString('en-US')} made`,
        );
      const { id, ...definition } = getBody(next++);
      await client.schedules.upsert(id, definition);
    }
  };
  await Promise.all(Array.from({ length: CALLERS }, caller));
}

/** The idle leader's CPU milliseconds per second. */
async function atRest(): Promise<number> {
  progress('schedules: at rest');
  const pid = quorate.pid((await quorate.leader()).id);
  // Let the latest changes be flushed to disk.
  await sleep(systemClock, 5000);
  const before = cpuMs(pid);
  await sleep(systemClock, seconds * 1000);
  return (cpuMs(pid) - before) / seconds;
}

/** When each of `due` tasks started, in milliseconds since `sinceMs`, in order. */
async function startsSince(sinceMs: number): Promise<number[]> {
  while (started.length < due && systemClock.wallMs() < sinceMs + 60_000)
    await sleep(systemClock, 20);
  return started
    .splice(0)
    .map((each) => each - sinceMs)
    .sort((x, y) => x - y);
}

try {
  await worker.start();
  const without = await atRest();
  await put(schedules, (at) => ({
    id: `far-${at}`,
    cron: `${at % 60} ${at % 24} 1 1 *`,
    timeZone: 'Europe/Berlin',
    task,
  }));
  const withThem = await atRest();
  // Allow enough time to create these schedules at the same rate as the others.
  const dueAt = Math.ceil(systemClock.wallMs() / 1000) * 1000 + 5000 + due * 3;
  await put(due, (at) => ({ id: `due-${at}`, at: dueAt, task }));
  const leftMs = dueAt - systemClock.wallMs();
  if (leftMs < 1000)
    throw new Error(`the schedules were made ${-leftMs} ms too late: this machine is too busy`);
  progress('schedules: waiting for the due time');
  await sleep(systemClock, leftMs);
  const leader = quorate.pid((await quorate.leader()).id);
  const before = [cpuMs(leader), cpuMs(process.pid)] as const;
  const delays = await startsSince(dueAt);
  // On a busy machine, CPU time is more meaningful than elapsed time.
  const leaderCpuMs = cpuMs(leader) - before[0];
  const workerCpuMs = cpuMs(process.pid) - before[1];
  // The time at which each stage completed, by the cluster's clock.
  const steps = { submittedMs: 0, assignedMs: 0 };
  for (let cursor: string | undefined; ; ) {
    const page = await client.getTaskPage({
      limit: 1000,
      ...(cursor === undefined ? {} : { cursor }),
    });
    for (const { submittedAt, attempts } of page.tasks) {
      steps.submittedMs = Math.max(steps.submittedMs, submittedAt - dueAt);
      steps.assignedMs = Math.max(steps.assignedMs, (attempts[0]?.assignedAt ?? 0) - dueAt);
    }
    if (page.cursor === null) break;
    cursor = page.cursor;
  }
  // As a baseline without schedules, a client submits the same number of tasks at once.
  const beganMs = systemClock.wallMs();
  await client.submitMany(Array.from({ length: due }, () => task));
  const submittedAtOnce = (await startsSince(beganMs)).at(-1);
  progress('');
  printTable(
    `${number(schedules)} schedules on three managers`,
    [
      'leader at rest, ms of CPU a second',
      'without them',
      'due at once',
      'all submitted after, ms',
      'all assigned',
      'started',
      'the first after, ms',
      'half of them',
      'the last',
      'the last of as many submitted at once',
      'CPU ms of the leader, the worker',
    ],
    [
      [
        number(withThem),
        number(without),
        number(due),
        String(steps.submittedMs),
        String(steps.assignedMs),
        number(delays.length),
        String(delays[0]),
        String(delays[due >> 1]),
        String(delays.at(-1)),
        String(submittedAtOnce),
        `${leaderCpuMs}, ${workerCpuMs}`,
      ],
    ],
  );
} finally {
  await worker.close();
  await client.close();
  await quorate.stop();
}
