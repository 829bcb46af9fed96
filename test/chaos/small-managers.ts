/**
 * Three managers with 512 MiB each take 100,000 reminders. One is wiped and catches up, the leader is
 * killed, and all reminders come due within a minute. A starved manager causes an election, so this
 * needs an idle machine. Usage: node test/chaos/small-managers.ts [SECONDS_UNTIL_DUE]
 */
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import type { Child } from '../../src/cli/lib/processes/children.ts';
import { sleep, systemClock } from '../../src/shared/clock.ts';
import { defineHandlers, Worker } from '../../src/worker/index.ts';
import { CANNOT_RUN } from '../runner/checks/part.ts';
import { LocalCluster } from '../support/local-cluster.ts';
import { getAnonymousMiB } from '../support/memory.ts';
import { createReminder, scatter, submitOrders } from '../support/reminders.ts';
import { waitFor } from '../support/wait.ts';
import { MemoryGroup } from './memory-group.ts';

const TASKS = 100_000;
const WAIT_MS = 400_000;
const startedAt = Date.now();
const firstDueAt = startedAt + 1000 * Number(process.argv[2] ?? 90);

async function run(cluster: LocalCluster, directory: string): Promise<void> {
  const { client, managers } = cluster;
  let peakMiB = 0;
  setInterval(() => {
    for (const { pid } of managers.values()) peakMiB = Math.max(peakMiB, getAnonymousMiB(pid));
  }, 100).unref();

  const getView = () => waitFor('a leader', () => cluster.view());
  const logPhase = async (what: string): Promise<number> => {
    const { term } = await getView();
    const seconds = Math.round((Date.now() - startedAt) / 1000);
    console.log(
      `${seconds} s: ${what}; term ${term}, at most ${Math.round(peakMiB)} MiB a manager`,
    );
    peakMiB = 0;
    return term;
  };

  const until = (what: string, holds: () => Promise<boolean>) => {
    const look = async (): Promise<boolean> => {
      await sleep(systemClock, 500);
      cluster.assertNobodyDied();
      return holds();
    };
    return waitFor(what, look, () => cluster.lastLines(), WAIT_MS);
  };

  const firstTerm = await logPhase('started');
  const orders = new Map<string, number>();
  await submitOrders(TASKS, async (order) => {
    const { input, ...options } = createReminder(order);
    const runAt = new Date(firstDueAt + scatter(order, 60_000));
    orders.set((await client.submit('remind', input, { ...options, runAt })).id, order);
  });
  await logPhase(`submitted, ${JSON.stringify(await client.cluster.getSettings())}`);
  assert.equal(orders.size, TASKS, 'all reminders are accepted');

  const wiped = ((await cluster.leader()) % 3) + 1;
  await cluster.kill(managers.get(wiped) as Child);
  rmSync(join(directory, `manager-${wiped}`), { recursive: true });
  await cluster.startManager(wiped).ready;
  await until('the wiped manager to vote with all tasks', async () => {
    const view = await client.cluster.getAt(cluster.addressOf(wiped)).catch(() => null);
    const members = (await client.managers.getMembership()).managers;
    const votes = members.some(({ serverId, role }) => serverId > 3 && role === 'follower');
    return votes && members.length === 3 && view?.tasks.pending === TASKS;
  });
  const termBeforeKill = await logPhase('the wiped manager has caught up');

  const leader = await cluster.leader();
  await cluster.kill(managers.get(leader) as Child);
  const termAfterKill = await logPhase('the leader was killed');
  await cluster.startManager(leader).ready;

  const correct = new Set<string>();
  const handlers = defineHandlers({
    async remind(input: unknown, { taskId, labels, headers }) {
      const given = { input, labels: { ...labels }, headers: { ...headers } };
      if (isDeepStrictEqual(given, createReminder(orders.get(taskId) as number)))
        correct.add(taskId);
    },
  });
  const access = { managers: cluster.addresses, ...cluster.credentials };
  const worker = new Worker({
    ...access,
    handlers,
    capacity: { slots: 200 },
    exec: false,
    dataDir: null,
  });

  await worker.start();
  try {
    await until('all reminders', async () => (await getView()).tasks.succeeded === TASKS);
  } finally {
    await worker.close();
  }

  const lastTerm = await logPhase(`${correct.size} reminders got their own texts`);
  assert.equal(correct.size, TASKS);
  assert.deepEqual([termBeforeKill, lastTerm], [firstTerm, termAfterKill], 'no further election');
}

const groups = new Map<string, MemoryGroup>();
try {
  for (const id of [1, 2, 3])
    groups.set(`manager ${id}`, new MemoryGroup(`quorate-test-${process.pid}-${id}`, 512 << 20));
} catch (error) {
  console.error(`this needs root and the memory controller of cgroups: ${error}`);
  process.exit(CANNOT_RUN);
}

const directory = mkdtempSync(join(tmpdir(), 'quorate-small-'));
try {
  const cluster = await LocalCluster.start({
    managers: 3,
    workers: [],
    directory,
    managerArgs: ['--replace-after', '500ms'],
    aroundStart: (name, start) => (groups.get(name) as MemoryGroup).within(start),
  });
  await run(cluster, directory).finally(() => cluster.close());
} finally {
  for (const group of groups.values()) group.remove();
  rmSync(directory, { recursive: true, force: true });
}
