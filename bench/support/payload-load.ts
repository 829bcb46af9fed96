/** The workers and callers of bench/payloads.ts, in one process. */
import type * as Quorate from '../../src/client/index.ts';
import { serve, waitFor } from '../../test/support/processes.ts';
import { importMeasured } from './package.ts';
import { type Completed, type PayloadWindow, runWindow, SLOTS, WORKERS } from './payload.ts';

export interface PayloadLoad extends PayloadWindow {
  readonly managers: readonly string[];
  readonly token?: string;
}

const { defineHandlers, QuorateClient, Worker } = await importMeasured();

async function connect({ managers, token }: PayloadLoad): Promise<Quorate.QuorateClient> {
  const access = { managers: [...managers], ...(token === undefined ? {} : { token }) };
  await Promise.all(
    Array.from({ length: WORKERS }, (_, at) =>
      new Worker({
        ...access,
        nodeId: `payloads-${at}`,
        capacity: { cpuMillis: 0, memoryMiB: 0, slots: SLOTS },
        handlers: defineHandlers({ count: async ({ rows }: { rows: unknown[] }) => rows.length }),
        exec: false,
        dataDir: null,
      }).start(),
    ),
  );
  return new QuorateClient(access);
}

let connected: Quorate.QuorateClient | null = null;

serve<PayloadLoad, Completed>(async (load) => {
  connected ??= await connect(load);
  const client = connected;
  const countSucceeded = async (): Promise<number> => (await client.cluster.get()).tasks.succeeded;
  const before = await countSucceeded();
  return runWindow(load, {
    submit: (id, input) => client.submit('count', input, { id }),
    submitMany: (ids, input) => client.submitMany(ids.map((id) => ({ id, name: 'count', input }))),
    run: (id, input) => client.run('count', input, { id }),
    drain: (tasks) =>
      waitFor(
        'all tasks completed',
        async () => ((await countSucceeded()) - before >= tasks ? true : null),
        60_000,
      ),
  });
});
