/** Quorate's side of bench/restate.ts: a worker and its callers, in one process. */
import { QuorateClient } from '../../src/client/index.js';
import { defineHandlers, Worker } from '../../src/worker/index.js';
import { serve } from '../../test/support/processes.js';
import { type DurableClient, type DurableLoad, HANDLERS, measureLoad } from './durable-loads.js';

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

async function connect(managers: string[]): Promise<DurableClient> {
  const capacity = { slots: 100 };
  await new Worker({ nodeId: 'bench', managers, capacity, handlers, dataDir: null }).start();
  const client = new QuorateClient({ managers });
  return {
    run: (id, load) => client.run('run', load, { id }),
    signal: (id, name) => client.signal(id, name, true),
  };
}

let client: DurableClient | undefined;

serve<{ managers: string[]; load: DurableLoad }, number>(async ({ managers, load }) => {
  client ??= await connect(managers);
  return measureLoad(client, load);
});
