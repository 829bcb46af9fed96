/**
 * Many workers with no-op handlers in one process, as BullMQ's workers are in
 * bench/peers/bullmq.mjs; it also submits.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type * as WorkerModule from '../../src/worker/index.ts';
import { serve, waitFor } from '../../test/support/processes.ts';
import { importMeasured } from './package.ts';

const { defineHandlers, QuorateClient, Worker } = await importMeasured();

export interface Fleet {
  readonly managers: readonly string[];
  readonly workers: number;
  readonly slots: number;
  readonly tasks: number;
  readonly callers: number;
  readonly batch: number;
  readonly tag: string;
  /** Deals the tasks out to this many groups. */
  readonly groups?: number;
  /** Starts no task before all are submitted. */
  readonly backlog?: boolean;
  /** How long each handler waits. Default: it returns at once. */
  readonly waitMs?: number;
  readonly token?: string;
}

export interface FleetTiming {
  readonly tasks: number;
  readonly seconds: number;
  /** With `backlog`: the part of `seconds` after the last submit. */
  readonly drainSeconds: number;
}

/** Real workers run for days, so they are reused across rounds with the same settings. */
let standing: { readonly key: string; readonly workers: readonly WorkerModule.Worker[] } | null =
  null;

async function stand({ managers, workers, slots, waitMs, token }: Fleet): Promise<void> {
  const key = JSON.stringify([managers, workers, slots, waitMs]);
  if (standing?.key === key) return;

  await Promise.all(standing?.workers.map((worker) => worker.close()) ?? []);
  const started = Array.from(
    { length: workers },
    (_, at) =>
      new Worker({
        nodeId: `bench-${at}`,
        managers: [...managers],
        capacity: { cpuMillis: 0, memoryMiB: 0, slots },
        handlers: defineHandlers({ noop: waitMs ? () => sleep(waitMs, null) : async () => null }),
        exec: false,
        dataDir: null,
        ...(token === undefined ? {} : { token }),
      }),
  );

  standing = { key, workers: started };
  await Promise.all(started.map((worker) => worker.start()));
}

serve<Fleet, FleetTiming>(async (fleet) => {
  const client = new QuorateClient({
    managers: [...fleet.managers],
    requestTimeout: 60_000,
    ...(fleet.token === undefined ? {} : { token: fleet.token }),
  });

  await stand(fleet);
  const before = (await client.cluster.get()).tasks.succeeded;
  if (fleet.backlog) await client.queues.pause('noop');

  const started = performance.now();
  let next = 0;
  await Promise.all(
    Array.from({ length: fleet.callers }, async () => {
      while (next < fleet.tasks) {
        const first = next;
        const count = Math.min(fleet.batch, fleet.tasks - first);
        next += count;
        const tasks = Array.from({ length: count }, (_, at) => {
          const id = `${fleet.tag}-${first + at}`;
          return {
            id,
            run: {
              type: 'handler' as const,
              name: 'noop',
              input: {
                path: `/srv/images/2026/11/${id}.jpg`,
                width: 1280,
                height: 720,
                format: 'webp',
                owner: 'customer-4711',
              },
            },
          };
        });

        const { groups } = fleet;
        if (groups !== undefined)
          for (const [at, task] of tasks.entries())
            Object.assign(task, { group: `g${(first + at) % groups}` });
        // Submit single tasks as an application does, letting the client batch concurrent calls.
        // The BullMQ side likewise uses add() and addBulk().
        if (tasks.length === 1) await client.submit(tasks[0] as (typeof tasks)[0]);
        else await client.submitMany(tasks);
      }
    }),
  );
  const submitted = performance.now();

  if (fleet.backlog) await client.queues.resume('noop');
  // Use the leader's count of accepted completions.
  let last = 0;
  await waitFor(
    'all tasks completed',
    async () => {
      last = (await client.cluster.get()).tasks.succeeded - before;
      return last >= fleet.tasks ? true : null;
    },
    180_000,
    () => `${last} of ${fleet.tasks}`,
  );
  const ended = performance.now();

  await client.close();
  return {
    tasks: fleet.tasks,
    seconds: (ended - started) / 1000,
    drainSeconds: (ended - submitted) / 1000,
  };
});
