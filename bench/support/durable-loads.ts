/**
 * The handlers and callers of bench/restate.ts and bench/wakes.ts. Both systems run this code, each
 * through its own adapter: durable-application.ts for Quorate, and peers/restate.mjs for Restate.
 */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { setTimeout as pause } from 'node:timers/promises';
import { series } from '../../test/support/report.ts';

/** Each caller starts `runs` runs of the handler, one after another. */
export interface DurableLoad {
  readonly handler:
    | 'steps'
    | 'undoableSteps'
    | 'fanOut'
    | 'children'
    | 'sleeps'
    | 'polls'
    | 'holds'
    | 'signals';
  /** The number of steps, children, signals or sleeps in one run. */
  readonly count: number;
  readonly runs?: number;
  readonly callers?: number;
  /** The number of steps of 1 KiB that a run makes before the clock starts. */
  readonly pastSteps?: number;
  /** The length of each sleep. The default is 1. */
  readonly sleepMs?: number;
}

/** Returns milliseconds, either of real time or of CPU time. */
export type Clock = () => number;

/** What a handler may ask of its system. */
export interface DurableContext {
  step(name: string, action: () => unknown, undo?: () => void): PromiseLike<unknown>;
  all(steps: PromiseLike<unknown>[]): PromiseLike<unknown>;
  sleep(name: string, ms: number): PromiseLike<unknown>;
  waitForSignal(name: string): PromiseLike<unknown>;
  /** Runs one child for each input. A child returns its input. */
  runChildren(name: string, inputs: number[]): PromiseLike<unknown[]>;
}

/** What a caller may ask of its system. */
export interface DurableClient {
  run(id: string, load: DurableLoad): Promise<unknown>;
  signal(id: string, name: string): Promise<unknown>;
}

/** The time that a run is given to suspend itself before it gets its signal. */
const SIGNAL_PAUSE_MS = 60;
const PAST_STEPS_AT_ONCE = 100;
const HELD_ROWS = 10_000;

const range = (count: number): number[] => Array.from({ length: count }, (_, index) => index);

// The handlers run in the same process as their callers, so they share these variables.
let clock: Clock;
let startedAt = 0;
let onStep = (): void => {};
let lastId = 0;
const gathered: (() => void)[] = [];

function startClock(): void {
  startedAt = clock();
}

/** Starts the clock when that many runs have called this function. */
function gather(runs: number): Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>();
  if (gathered.push(resolve) === runs) {
    startClock();
    for (const release of gathered.splice(0)) release();
  }
  return promise;
}

async function makePastSteps({ pastSteps = 0 }: DurableLoad, context: DurableContext) {
  for (let first = 0; first < pastSteps; first += PAST_STEPS_AT_ONCE) {
    const makeStep = (offset: number) =>
      context.step(`past ${first + offset}`, () => randomBytes(512).toString('hex'));
    await context.all(range(PAST_STEPS_AT_ONCE).map(makeStep));
  }
  if (pastSteps > 0) await context.step('start the clock', startClock);
}

async function stepAndSleep({ count, sleepMs = 1 }: DurableLoad, context: DurableContext) {
  for (const n of range(count)) {
    await context.step(`step ${n}`, () => n);
    await context.sleep(`sleep ${n}`, sleepMs);
  }
}

type Handler = (load: DurableLoad, context: DurableContext) => Promise<void>;

export const HANDLERS: Readonly<Record<DurableLoad['handler'], Handler>> = {
  async steps({ count }, context) {
    for (const n of range(count)) await context.step(`step ${n}`, () => n);
  },
  async undoableSteps({ count }, context) {
    const undo = () => {};
    for (const n of range(count)) await context.step(`step ${n}`, () => n, undo);
  },
  async fanOut({ count }, context) {
    assert.deepEqual(await context.runChildren('all', range(count)), range(count));
  },
  async children({ count }, context) {
    for (const n of range(count)) await context.runChildren(`child ${n}`, [n]);
  },
  async sleeps(load, context) {
    await makePastSteps(load, context);
    await stepAndSleep(load, context);
  },
  async polls(load, context) {
    await makePastSteps(load, context);
    await context.step('gather', () => gather(load.callers ?? 1));
    await stepAndSleep(load, context);
  },
  async holds(load, context) {
    await makePastSteps(load, context);
    const rows = range(HELD_ROWS).map((id) => ({ id, name: `customer ${id}` }));
    await stepAndSleep(load, context);
    assert.equal(rows.length, HELD_ROWS);
  },
  async signals(load, context) {
    await makePastSteps(load, context);
    await context.step('ready', () => onStep());
    for (const n of range(load.count)) {
      await context.waitForSignal(`signal-${n}`);
      await context.step(`step ${n}`, () => onStep());
    }
  },
};

/** Resolves with the time at which the next step of the handler `signals` begins. */
const untilNextStep = (): Promise<number> =>
  new Promise((resolve) => {
    onStep = () => resolve(performance.now());
  });

/** Returns the median time from a signal to the beginning of the next step. */
async function measureSignals(client: DurableClient, load: DurableLoad): Promise<number> {
  const id = `run-${++lastId}`;
  const ready = untilNextStep();
  const result = client.run(id, load);
  await Promise.race([ready, result]);

  const delays: number[] = [];
  for (const n of range(load.count)) {
    await pause(SIGNAL_PAUSE_MS);
    const [sentAt, begun] = [performance.now(), untilNextStep()];
    await client.signal(id, `signal-${n}`);
    delays.push((await begun) - sentAt);
  }
  await result;
  return series(delays).median;
}

/** Returns the milliseconds for one step, child, signal or sleep. */
export async function measureLoad(
  client: DurableClient,
  load: DurableLoad,
  readClock: Clock = () => performance.now(),
): Promise<number> {
  clock = readClock;
  if (load.handler === 'signals') return measureSignals(client, load);

  const { count, runs = 1, callers = 1 } = load;
  const call = async (): Promise<void> => {
    for (const _ of range(runs)) await client.run(`run-${++lastId}`, load);
  };
  startClock();
  await Promise.all(range(callers).map(call));
  return (clock() - startedAt) / (count * runs * callers);
}
