/** A worker and its callers, in one process as in bench/peers/dbos.mjs. */
import type * as Quorate from '../../src/client/index.ts';
import { serve } from '../../test/support/processes.ts';
import { importMeasured } from './package.ts';

export interface StepLoad {
  /** Callers, each of which starts a task, waits for its result, and starts the next. */
  readonly tasks: number;
  /** In each task, one after another. */
  readonly steps: number;
  readonly seconds: number;
}

export interface StepTiming {
  /** The steps of all tasks that have ended, counted from their stored values. */
  readonly steps: number;
  readonly seconds: number;
  /** Entries of the Raft log. */
  readonly commits?: number;
}

const { defineHandlers, QuorateClient, Worker } = await importMeasured();

const handlers = defineHandlers({
  async chain(steps: number, { step }) {
    let sum = 0;
    for (let n = 0; n < steps; n++) sum += (await step(`step ${n}`, async () => ({ n: 1 }))).n;
    return sum;
  },
});
let connected: Quorate.QuorateClient<typeof handlers> | null = null;

serve<StepLoad & { managers: string[] }, StepTiming>(async ({ managers, ...load }) => {
  if (connected === null) {
    connected = new QuorateClient({ managers, requestTimeout: '2m', tryTimeout: '1m' });
    const capacity = { slots: load.tasks };
    await new Worker({
      nodeId: 'bench',
      managers,
      capacity,
      handlers,
      exec: false,
      dataDir: null,
    }).start();
  }
  const client = connected;

  const before = (await client.cluster.get()).commit;
  let steps = 0;
  const started = performance.now();
  await Promise.all(
    Array.from({ length: load.tasks }, async () => {
      while (performance.now() - started < load.seconds * 1000) {
        const sum = await client.run('chain', load.steps);
        steps += sum;
      }
    }),
  );

  const seconds = (performance.now() - started) / 1000;
  return { steps, seconds, commits: (await client.cluster.get()).commit - before };
});
