/** The application of bench/restart.ts. Its first request starts the agent of the given build. */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Agent } from '../../src/agent/index.ts';
import type { Handlers } from '../../src/worker/index.ts';
import { cpuMs } from '../../test/support/cpu-time.ts';
import { getAnonymousMiB } from '../../test/support/memory.ts';
import { serve } from '../../test/support/processes.ts';
import { importPackage } from './package.ts';

/**
 * An order has four steps of 600 bytes. A document has two steps and a result of 16 KiB each. The
 * other tasks have no steps.
 */
export type Load = 'orders' | 'documents' | 'small' | 'empty';

export interface Request {
  readonly build: string;
  readonly directory: string;
  readonly load: Load;
  /** The number of finished tasks that the directory has, or will have after a fill. */
  readonly tasks: number;
  /** `brief` ends after the first result, and `warm` does not wait until the agent is at rest. */
  readonly mode: 'fill' | 'warm' | 'brief' | 'measure';
}

/** The times are counted from the start of the process. */
export interface Figures {
  readonly firstResultMs: number;
  readonly readMiB: number;
  readonly callMs: number;
  readonly restCpuMs: number;
  readonly restMiB: number;
}

const TASKS_PER_SUBMIT = 1000;
const CALLING_MS = 3000;
const CALL_PAUSE_MS = 50;
/** The agent is at rest once it has used at most `REST_CPU_MS` in `REST_WINDOW_MS`. */
const REST_WINDOW_MS = 600;
const REST_CPU_MS = 30;

const createRow = () => ({
  sku: randomUUID(),
  title: 'A plain item of an order, with a title',
  price: 1999,
  inStock: true,
});

const texts: string[] = [];

/** One of 64 texts of 16 KiB. Some words are much more frequent than others, as in prose. */
function getText(number: number): string {
  let seed = 1 + (number % 64);
  const createWord = (): string => {
    seed = (seed * 48271) % 0x7fff_ffff;
    const rank = Math.floor(4000 ** (seed / 0x7fff_ffff));
    return Math.imul(rank, 0x9e37_79b1).toString(36).slice(-5);
  };
  texts[number % 64] ??= Array.from({ length: 2800 }, createWord)
    .join(' ')
    .slice(0, 16 << 10);
  return texts[number % 64] as string;
}

const handlers: Handlers = {
  empty: () => true,
  small: () => ({ sent: true }),
  async orders(_, { step }) {
    for (const name of ['reserve', 'charge', 'ship', 'mail'])
      await step(name, () => ({ id: randomUUID(), rows: Array.from({ length: 4 }, createRow) }));
  },
  async documents({ order }: { order: number }, { step }) {
    await Promise.all([
      step('page', () => getText(order + 1)),
      step('notes', () => getText(order + 2)),
    ]);
    return getText(order);
  },
};

const toId = (order: number): string => `order-${order}-0123456789-0123456789ab`;

async function fill({ client }: Agent, { load, tasks }: Request): Promise<void> {
  for (let first = 0; first < tasks; first += TASKS_PER_SUBMIT) {
    const count = Math.min(TASKS_PER_SUBMIT, tasks - first);
    const orders = Array.from({ length: count }, (_, offset) => first + offset);
    await client.submitMany(
      orders.map((order) => ({
        id: toId(order),
        name: load,
        input: { order, to: `user${order}@example.org`, rows: [createRow(), createRow()] },
        labels: { order: String(order) },
      })),
    );
    await client.waitFor(toId(first + count - 1));
  }
}

/** A quick start must have lost nothing. */
async function checkOldTasks({ client }: Agent, { load, tasks }: Request): Promise<void> {
  for (const order of [0, tasks >> 1, tasks - 1]) {
    const { state, result } = await client.waitFor(toId(order));
    assert.equal(state, 'succeeded');
    if (load === 'documents') assert.equal(result?.value, getText(order));
  }
}

/** Returns the mean duration of a call. */
async function keepCalling({ client }: Agent): Promise<number> {
  const durations: number[] = [];
  const endAt = performance.now() + CALLING_MS;
  while (performance.now() < endAt) {
    const startedAt = performance.now();
    await client.run('empty', null);
    durations.push(performance.now() - startedAt);
    await sleep(CALL_PAUSE_MS);
  }
  return durations.reduce((sum, ms) => sum + ms) / durations.length;
}

/** The work that a build has put off is charged to that build, and does not disturb the other. */
async function untilAtRest(): Promise<void> {
  for (;;) {
    const before = cpuMs(process.pid);
    await sleep(REST_WINDOW_MS);
    if (cpuMs(process.pid) - before <= REST_CPU_MS) return;
  }
}

function getReadMiB(): number {
  const bytes = /^read_bytes: (\d+)/m.exec(readFileSync('/proc/self/io', 'utf8'))?.[1];
  return Number(bytes) / 2 ** 20;
}

let running: Agent | undefined;

async function start(request: Request): Promise<Figures> {
  const { startAgent } = await importPackage(request.build, 'agent');
  const agent = await startAgent({
    dataDir: request.directory,
    handlers,
    worker: { capacity: { slots: 100 } },
  });
  running = agent;
  if (request.mode === 'fill') await fill(agent, request);

  await agent.client.run('empty', null);
  const first = { firstResultMs: performance.now(), readMiB: getReadMiB() };

  await checkOldTasks(agent, request);
  const callMs = request.mode === 'brief' ? Number.NaN : await keepCalling(agent);
  if (request.mode === 'fill' || request.mode === 'measure') await untilAtRest();
  return { ...first, callMs, restCpuMs: cpuMs(process.pid), restMiB: getAnonymousMiB(process.pid) };
}

serve<Request | 'close', unknown>(async (request) =>
  request === 'close' ? running?.close() : start(request),
);
