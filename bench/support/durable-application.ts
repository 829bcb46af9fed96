/** Quorate's side of bench/restate.ts and bench/wakes.ts: workers and callers, in one process. */
import { cpuMs } from '../../test/support/cpu-time.ts';
import { serve } from '../../test/support/processes.ts';
import { type DurableClient, type DurableLoad, HANDLERS, measureLoad } from './durable-loads.ts';
import { importMeasured } from './package.ts';

export interface DurableRequest {
  readonly managers: readonly string[];
  readonly load: DurableLoad;
  /** Only the first request starts workers. The default is 1. */
  readonly workers?: number;
  /** If this is set, the clock is the CPU time of these processes. */
  readonly cpuOf?: readonly number[];
}

const { defineHandlers, QuorateClient, Worker } = await importMeasured();

const handlers = defineHandlers({
  echo: (input: number) => input,
  run: (load: DurableLoad, { step, sleep, waitForSignal, runChildren }) =>
    HANDLERS[load.handler](load, {
      step: (name, action, undo) => step(name, action, undo && { undo }),
      all: (steps) => Promise.all(steps),
      sleep,
      waitForSignal,
      runChildren: (name, inputs) =>
        runChildren(
          name,
          inputs.map((input) => ({ name: 'echo', input })),
        ),
    }),
});

async function connect({ managers, workers = 1 }: DurableRequest): Promise<DurableClient> {
  const options = { managers, capacity: { slots: 100 }, handlers, dataDir: null };
  for (let at = 0; at < workers; at++)
    await new Worker({ ...options, nodeId: `bench-${at}` }).start();

  const client = new QuorateClient({ managers });
  return {
    run: (id, load) => client.run('run', load, { id }),
    signal: (id, name) => client.signal(id, name, true),
  };
}

let client: DurableClient | undefined;

serve<DurableRequest, number>(async (request) => {
  client ??= await connect(request);

  const { load, cpuOf } = request;
  const cpuClock = cpuOf && (() => cpuOf.reduce((sum, pid) => sum + cpuMs(pid), 0));
  return measureLoad(client, load, cpuClock);
});
