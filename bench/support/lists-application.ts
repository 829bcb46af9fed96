/**
 * The application of `bench/aged.ts --load lists`, which finds a few tasks among many finished ones.
 * Each customer is a group with 20 tasks, one task in 100 fails, and a node that has left ran the
 * first 20 tasks. Arguments: `fill` or `use`, a build, a directory, tasks.
 */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import type { TaskFilter } from '../../src/client/index.ts';
import { getAnonymousMiB } from '../../test/support/memory.ts';
import { importPackage } from './package.ts';

const SLOTS = 2000;
const FAILS_EVERY = 100;
const FEW = 20;
/** An agent is at rest once it uses less than a tenth of a core for this long. */
const REST_MS = 500;

const [mode, build = '', dataDir = '', count] = process.argv.slice(2);
const tasks = Number(count);
const customers = tasks / FEW;
const figures: Record<string, number> = {};

const { startAgent } = await importPackage(build, 'agent');
const { QuorateClient, Worker } = await importPackage(build, 'index');
const logger = { debug() {}, info() {}, warn() {}, error: console.error };
const agent = await startAgent({ dataDir, logger, handlers: { unused: async () => {} } });
const access = { managers: [agent.address], ...(agent.token && { token: agent.token }) };

function getCpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1000;
}

/** Runs the orders with the numbers from <= order < end on a node of their own. */
async function runOrders(nodeId: string, from: number, end: number): Promise<void> {
  let [next, handled] = [from, from];
  const mail = async ({ order }: { order: number }) => {
    handled++;
    if (order % FAILS_EVERY === 7) throw new Error(`order ${order} has no address`);
    return { sent: true };
  };
  const worker = new Worker({
    ...access,
    nodeId,
    logger,
    dataDir: null,
    capacity: { slots: SLOTS },
    handlers: { mail },
  });
  await worker.start();

  const client = new QuorateClient(access);
  const submitOrders = async (): Promise<void> => {
    for (let order = next++; order < end; order = next++) {
      const options = {
        maxAttempts: 1,
        group: `customer-${order % customers}`,
        labels: { order: `${order}` },
      };
      await client.submit('mail', { order, to: `user${order}@example.org` }, options);
      while (order - handled > 4 * SLOTS) await sleep(200);
    }
  };
  await Promise.all(Array.from({ length: SLOTS }, submitOrders));
  while (handled < end) await sleep(100);
  await Promise.all([worker.close(), client.close()]);
}

async function fill(): Promise<void> {
  await runOrders('old-node', 0, FEW);
  await runOrders('new-node', FEW, tasks);
  figures['fill, CPU µs a task'] = (getCpuMs() * 1000) / tasks;
}

/** After a start, LevelDB may still be compacting, which is not the cost of a list. */
async function untilAtRest(): Promise<void> {
  for (;;) {
    const beforeMs = getCpuMs();
    await sleep(REST_MS);
    if (getCpuMs() - beforeMs < REST_MS / 10) return;
  }
}

async function measure(
  name: string,
  client: InstanceType<typeof QuorateClient>,
  filter: TaskFilter,
  expected: readonly number[],
): Promise<void> {
  await untilAtRest();
  const orders: number[] = [];
  const beforeMs = getCpuMs();
  for await (const { labels } of client.listTasks(filter)) orders.push(Number(labels['order']));
  figures[`${name}, CPU ms`] = getCpuMs() - beforeMs;
  assert.deepEqual(
    orders.sort((a, b) => a - b),
    expected,
  );
}

async function use(): Promise<void> {
  figures['start, CPU ms'] = getCpuMs();
  figures['after the start, MiB'] = getAnonymousMiB(process.pid);

  const admin = new QuorateClient(access);
  const { id, token } = await admin.tokens.create({
    name: `team-${process.pid}`,
    role: 'read',
    queues: ['mail'],
  });
  const team = new QuorateClient({ ...access, token });
  // The first list of a client opens a connection, and compiles the route's code.
  for (const client of [admin, team]) await client.scanTasks({ limit: 1 });

  const firstOrders = Array.from({ length: FEW }, (_, order) => order);
  const ofCustomer = firstOrders.map((index) => 42 + index * customers);
  await measure('by text', admin, { text: 'user900@' }, [900]);
  await measure('by group', admin, { group: 'customer-42' }, ofCustomer);
  await measure('by node', admin, { nodeId: 'old-node' }, firstOrders);
  await measure('by group with a limited token', team, { group: 'customer-42' }, ofCustomer);

  await admin.tokens.revoke(id);
  await Promise.all([admin.close(), team.close()]);
}

await (mode === 'fill' ? fill() : use());
await agent.close();
process.stdout.write(JSON.stringify(figures));
