/**
 * From the call that submits a task to the start of its handler, in one process and by one clock.
 * Quorate's load (latency-load.ts) and BullMQ's (bench/peers/bullmq.mjs) run this same code.
 */
import { percentile } from './http-load.ts';

export interface Arrivals {
  /**
   * `paused`: one caller submits, waits for the start, and pauses for 20 to 80 ms. `steady`: 300
   * tasks a second, whether the ones before have started or not.
   */
  readonly pattern: 'paused' | 'steady';
  readonly seconds: number;
  /** A prefix for task ids, different in each window. */
  readonly tag: string;
}

export interface Pickup {
  readonly operations: number;
  readonly seconds: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
}

const STEADY_PER_SECOND = 300;
const PATIENCE_MS = 30_000;

const pause = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms));

export class Pickups {
  readonly #waiting = new Map<string, () => void>();

  /** Handlers call this first. A second start of the same task changes nothing. */
  started(id: string): void {
    this.#waiting.get(id)?.();
    this.#waiting.delete(id);
  }

  /** Rejects if a submit fails, or if a task has not started 30 s after the window's end. */
  async run(
    { pattern, seconds, tag }: Arrivals,
    submit: (id: string) => Promise<unknown>,
  ): Promise<Pickup> {
    const latencies: number[] = [];
    const one = async (n: number): Promise<void> => {
      const id = `${tag}-${n}`;
      const submitted = performance.now();
      const start = new Promise<void>((resolve) => {
        this.#waiting.set(id, () => {
          latencies.push(performance.now() - submitted);
          resolve();
        });
      });
      await Promise.all([submit(id), start]);
    };

    const began = performance.now();
    const all = pattern === 'paused' ? paused(one, seconds) : steady(one, seconds);
    await within(
      all,
      seconds * 1000 + PATIENCE_MS,
      () => `${this.#waiting.size} tasks were submitted and have not started`,
    );

    latencies.sort((a, b) => a - b);
    return {
      operations: latencies.length,
      seconds: (performance.now() - began) / 1000,
      p50Ms: percentile(latencies, 0.5),
      p99Ms: percentile(latencies, 0.99),
    };
  }
}

async function paused(one: (n: number) => Promise<void>, seconds: number): Promise<void> {
  const until = performance.now() + seconds * 1000;
  for (let n = 0; performance.now() < until; n += 1) {
    await one(n);
    // Vary the pause, so that it cannot synchronize with a timer of the system under test.
    await pause(20 + ((n * 37) % 61));
  }
}

async function steady(one: (n: number) => Promise<void>, seconds: number): Promise<void> {
  const began = performance.now();
  const tasks: Promise<void>[] = [];
  while (tasks.length < seconds * STEADY_PER_SECOND) {
    const due = ((performance.now() - began) * STEADY_PER_SECOND) / 1000;
    while (tasks.length < due) tasks.push(one(tasks.length));
    await pause(1);
  }
  await Promise.all(tasks);
}

function within<T>(work: Promise<T>, timeoutMs: number, seen: () => string): Promise<T> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => reject(new Error(seen())), timeoutMs);
    work.then(resolve, reject).finally(() => clearTimeout(timer));
  });
}
