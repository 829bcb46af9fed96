/**
 * Floods slow managers with one kind of request after the other, while single tasks run. Exits with
 * 1 if a flood causes an election or the loss of a node.
 * `node bench/checks/floods.ts [--seconds 10] [--manager-cpu 0.25] [--only lists,replays]`
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { Agent } from 'undici';
import { QuorateClient } from '../../src/client/index.ts';
import { waitFor } from '../../test/support/processes.ts';
import { number, printTable, progress } from '../../test/support/report.ts';
import { limitCpu } from '../support/cpu-limit.ts';
import { Fleet, WATCHED } from '../support/fleet.ts';
import { QuorateProcesses } from '../support/quorate.ts';

const { values } = parseArgs({
  options: {
    seconds: { type: 'string', default: '10' },
    'manager-cpu': { type: 'string', default: '0.25' },
    only: { type: 'string' },
  },
});
const WORKERS = 200;
/** This many tasks are finished before the first flood, and as many are pending. */
const TASKS = 10_000;
const RETRY_MS = 500;

const task = (name: string, input: unknown = null) => ({
  run: { type: 'handler' as const, name, input: input as null },
});
const array = (length: number, input?: unknown) => Array(length).fill(task('nobody', input));

interface Flood {
  /** Each caller repeats its request as soon as it has the response, or after RETRY_MS. */
  readonly callers: number;
  readonly path: string;
  readonly body?: unknown;
  readonly atFollower?: true;
}
const FLOODS: { readonly [name: string]: Flood } = {
  lists: { callers: 200, path: '/v1/tasks?limit=1000' },
  replays: { callers: 200, path: '/v1/events?since=1&follow=no' },
  followers: { callers: 450, path: '/v1/events' },
  audits: { callers: 200, path: '/v1/audit?limit=1000' },
  scrapes: { callers: 200, path: '/metrics' },
  forwarded: { callers: 2000, path: '/v1/tasks/batch', body: array(20), atFollower: true },
  arrays: { callers: 16, path: '/v1/tasks/batch', body: array(10_000) },
  bodies: {
    callers: 4,
    path: '/v1/tasks/batch',
    body: array(
      10_000,
      Array.from({ length: 100 }, (_, id) => ({ id, name: 'item' })),
    ),
  },
};

const cluster = await QuorateProcesses.start({ managers: 3, nodeFlags: WATCHED });
const fleet = new Fleet(cluster);
const client = new QuorateClient({ managers: [...cluster.addresses], requestTimeout: 120_000 });

async function runTasks(count: number): Promise<void> {
  const results = await client.submitMany(Array(count).fill(task('noop')));
  await client.waitFor((results.at(-1) as { id: string }).id);
}

async function measure({ callers, path, body, atFollower }: Flood) {
  const leader = await fleet.leaderId();
  const origin = cluster.addresses[atFollower ? leader % 3 : leader - 1] as string;
  const agent = new Agent();
  const request = {
    origin,
    path,
    ...(body === undefined
      ? { method: 'GET' }
      : {
          method: 'POST',
          headers: { 'content-type': 'application/json' },
          body: Buffer.from(JSON.stringify(body)),
        }),
  };

  const before = await fleet.count();
  const startedMs = Date.now();
  const endsAt = startedMs + 1000 * Number(values.seconds);
  const statuses: Record<string, number> = {};
  const flooding = Array.from({ length: callers }, async () => {
    while (Date.now() < endsAt) {
      try {
        const response = await agent.request(request);
        statuses[response.statusCode] = (statuses[response.statusCode] ?? 0) + 1;
        for await (const _ of response.body);
        if (response.statusCode !== 200) await sleep(RETRY_MS);
      } catch {
        await sleep(RETRY_MS);
      }
    }
  });
  const ended = sleep(endsAt - startedMs).then(() => agent.destroy());

  let slowestTaskMs = 0;
  while (Date.now() < endsAt) {
    const submittedMs = Date.now();
    await runTasks(20);
    slowestTaskMs = Math.max(slowestTaskMs, Date.now() - submittedMs);
  }

  await Promise.all([ended, ...flooding]);
  await runTasks(1);
  const after = await fleet.count();
  return {
    statuses,
    slowestTaskMs,
    longestPassMs: Math.max(0, ...(await fleet.passes(startedMs, leader)).map(({ ms }) => ms)),
    elections: after.leaderships - before.leaderships,
    nodesLost: after.lost - before.lost,
  };
}

const results: Record<string, Awaited<ReturnType<typeof measure>>> = {};
try {
  await fleet.start('worker', WORKERS, 10);
  await client.submitMany(Array(TASKS).fill(task('noop')));
  await client.submitMany(array(TASKS));
  await waitFor(
    'the first tasks',
    async () => (await client.cluster.get()).tasks.succeeded >= TASKS || null,
    120_000,
  );
  for (const id of [1, 2, 3]) limitCpu(cluster.pid(id), Number(values['manager-cpu']));
  for (const name of values.only?.split(',') ?? Object.keys(FLOODS)) {
    const flood = FLOODS[name];
    if (flood === undefined)
      throw new Error(`--only: ${name} is none of ${Object.keys(FLOODS).join(', ')}`);
    const result = await measure(flood);
    results[name] = result;
    progress(`${name}: ${JSON.stringify(result)}`);
    if (result.elections + result.nodesLost > 0) process.exitCode = 1;
  }
} finally {
  progress('');
  await client.close();
  await fleet.stop();
}
printTable(
  'Floods',
  ['flood', 'responses', 'slowest 20 tasks, ms', 'longest pass, ms', 'elections', 'nodes lost'],
  Object.entries(results).map(([name, result]) => [
    name,
    Object.entries(result.statuses)
      .map(([status, count]) => `${count} × ${status}`)
      .join(', '),
    ...[result.slowestTaskMs, result.longestPassMs].map(number),
    ...[result.elections, result.nodesLost].map(String),
  ]),
);
