/** The application of bench/waiting.ts. Arguments: one of MODES, a build, a directory, tasks. */
import assert from 'node:assert/strict';
import { setTimeout as pause } from 'node:timers/promises';
import { cpuMs } from '../../test/support/cpu-time.ts';
import { getAnonymousMiB } from '../../test/support/memory.ts';
import {
  CALLERS,
  createReminder,
  DAY_MS,
  scatter,
  submitOrders,
} from '../../test/support/reminders.ts';
import { importPackage } from './package.ts';

/** A manager shrinks its heap after five to ten seconds at rest. */
const REST_MS = 14_000;
const MAX_AWAKE = 1000;

const [mode = '', build = '', dataDir = '', count] = process.argv.slice(2);
const tasks = Number(count);
const toDelay = (order: number): number => DAY_MS + scatter(order, 29 * DAY_MS);
let [awake, done] = [0, 0];

const { startAgent } = await importPackage(build, 'agent');
const agent = await startAgent({
  dataDir,
  worker: { capacity: { slots: CALLERS } },
  logger: { debug() {}, info() {}, warn() {}, error: console.error },
  handlers: {
    remind: async ({ order }: { order: number }, { labels }) => {
      if (labels['order'] === String(order)) done++;
      else throw new Error(`order ${order} has the labels of another`);
    },
    renew: async ({ order }: { order: number }, { step, sleep }) => {
      for (const name of ['load', 'charge', 'mail']) await step(name, async () => ({ order }));
      awake--;
      await sleep('renewal', toDelay(order));
    },
  },
});
const { client } = agent;

function submit(name: 'remind' | 'renew', order: number, due: { delay?: number; runAt?: Date }) {
  const { input, ...options } = createReminder(order);
  return client.submit(name, input, { ...options, ...due });
}
const submitDelayed = (order: number) => submit('remind', order, { delay: toDelay(order) });

async function measureCpu(work: () => Promise<unknown>): Promise<number> {
  const before = cpuMs(process.pid);
  await work();
  return ((cpuMs(process.pid) - before) * 1000) / tasks;
}

async function waitForAll(): Promise<void> {
  const deadline = Date.now() + 60_000 + 10 * tasks;
  while (done < tasks && Date.now() < deadline) await pause(50);
  assert.equal(done, tasks);
}

const MODES: Record<string, () => Promise<Record<string, number>>> = {
  reminders: async () => ({
    'reminders in a heap of 256 MiB': await submitOrders(Number.POSITIVE_INFINITY, submitDelayed),
  }),
  sleepers: async () => ({
    'sleeping handlers in a heap of 256 MiB': await submitOrders(
      Number.POSITIVE_INFINITY,
      async (order) => {
        await submit('renew', order, {});
        for (awake++; awake > MAX_AWAKE;) await pause(20);
      },
    ),
  }),
  async fill() {
    const cpu = await measureCpu(async () =>
      assert.equal(await submitOrders(tasks, submitDelayed), tasks),
    );
    await pause(REST_MS);
    return { 'submit, CPU µs a task': cpu, 'at rest, MiB': getAnonymousMiB(process.pid) };
  },
  async restart() {
    const cpu = cpuMs(process.pid);
    await pause(REST_MS);
    return { 'restart, CPU ms': cpu, 'after a restart, MiB': getAnonymousMiB(process.pid) };
  },
  async drain() {
    await client.queues.pause('remind');
    await submitOrders(tasks, (order) => submit('remind', order, {}));
    await client.queues.resume('remind');
    return { 'drain in order, CPU µs a task': await measureCpu(waitForAll) };
  },
  async scattered() {
    // 100,000 tasks come due in a minute, and the submits may take as long.
    const withinMs = Math.ceil(0.6 * tasks);
    const firstAt = Date.now() + withinMs;
    await submitOrders(tasks, (order) =>
      submit('remind', order, { runAt: new Date(firstAt + scatter(order, withinMs)) }),
    );
    assert.equal(done, 0, 'tasks came due during the submits: this machine is too busy');
    await pause(firstAt - Date.now());
    return { 'drain at random times, CPU µs a task': await measureCpu(waitForAll) };
  },
};

const figures = await MODES[mode]?.();
await agent.close();
process.stdout.write(JSON.stringify(figures));
