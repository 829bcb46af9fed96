/**
 * 50 connected workers with no-op handlers, and the callers that submit to them, in one process.
 * The workers stay connected from window to window.
 */
import type * as Quorate from '../../src/client/index.ts';
import { serve } from '../../test/support/processes.ts';
import { type Arrivals, type Pickup, Pickups } from './latency.ts';
import { importMeasured } from './package.ts';

export interface PickupLoad extends Arrivals {
  readonly managers: readonly string[];
  readonly workers: number;
  readonly slots: number;
  readonly token?: string;
}

const { defineHandlers, QuorateClient, Worker } = await importMeasured();

const pickups = new Pickups();
let client: Promise<Quorate.QuorateClient> | null = null;

async function connect({
  managers,
  workers,
  slots,
  token,
}: PickupLoad): Promise<Quorate.QuorateClient> {
  const access = { managers: [...managers], ...(token === undefined ? {} : { token }) };
  const fleet = Array.from(
    { length: workers },
    (_, at) =>
      new Worker({
        nodeId: `bench-${at}`,
        ...access,
        capacity: { cpuMillis: 0, memoryMiB: 0, slots },
        handlers: defineHandlers({
          noop: async (_input, { taskId }) => {
            pickups.started(taskId);
            return null;
          },
        }),
        exec: false,
        dataDir: null,
      }),
  );

  await Promise.all(fleet.map((worker) => worker.start()));
  return new QuorateClient(access);
}

serve<PickupLoad, Pickup>(async (load) => {
  client ??= connect(load);
  const quorate = await client;
  return pickups.run(load, (id) =>
    quorate.submit({
      id,
      run: {
        type: 'handler',
        name: 'noop',
        input: {
          path: `/srv/images/2026/11/${id}.jpg`,
          width: 1280,
          height: 720,
          format: 'webp',
          owner: 'customer-4711',
        },
      },
    }),
  );
});
