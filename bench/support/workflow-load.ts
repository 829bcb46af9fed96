/** Workers with no-op handlers and a client, in one process as in bench/peers/bullmq.mjs. */
import type * as Quorate from '../../src/client/index.ts';
import { serve } from '../../test/support/processes.ts';
import { importMeasured } from './package.ts';

export interface WorkflowLoad {
  /** fanIn: one task that reads the results of `tasks` others. chain: one after another. */
  readonly shape: 'fanIn' | 'chain';
  readonly tasks: number;
  readonly workers: number;
  readonly slots: number;
  readonly tag: string;
}

export interface WorkflowTiming {
  /** From the submit until the last task has succeeded. */
  readonly seconds: number;
  /** How many results the last task has read. */
  readonly results: number;
  /** Entries of the Raft log. */
  readonly commits?: number;
}

const { defineHandlers, QuorateClient, Worker } = await importMeasured();

const handlers = defineHandlers({
  noop: async () => 1,
  merge: async (_, { results }) => (await results()).length,
});
let client: Quorate.QuorateClient | null = null;

serve<WorkflowLoad & { managers: string[] }, WorkflowTiming>(async (load) => {
  const { managers, shape, tasks, tag, slots } = load;
  if (client === null) {
    client = new QuorateClient({ managers, requestTimeout: '2m', tryTimeout: '1m' });
    for (let index = 0; index < load.workers; index++)
      await new Worker({
        nodeId: `bench-${index}`,
        managers,
        capacity: { slots },
        handlers,
        exec: false,
        dataDir: null,
      }).start();
  }

  const before = (await client.cluster.get()).commit;
  const started = performance.now();
  const flow = client.workflow(tag);
  const parts = [flow.add('noop', { index: 0 })];
  for (let index = 1; index < tasks; index++)
    parts.push(
      flow.add('noop', { index }, shape === 'chain' ? { dependsOn: parts.slice(-1) } : {}),
    );
  const last = flow.add('merge', null, { dependsOn: shape === 'chain' ? parts.slice(-1) : parts });

  await flow.submit();
  const results = (await last.result()) as number;
  const seconds = (performance.now() - started) / 1000;
  return { seconds, results, commits: (await client.cluster.get()).commit - before };
});
