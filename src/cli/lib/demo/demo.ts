import { setTimeout as pause } from 'node:timers/promises';
import type { QuorateClient } from '../../../client/index.ts';
import {
  CRASHING_CHECKOUT,
  importRows,
  MANIFEST,
  ORDER,
  QUEUE_LOADS,
  release,
  STOREFRONT,
  taskOf,
  type WorkflowDefinition,
} from './workload.ts';

const ROUND_MS = 3000;
const MINUTE_MS = 60_000;
/** At most this many unfinished workflows per series, so that a pause builds no large backlog. */
const MAX_UNFINISHED_WORKFLOWS = 2;

/**
 * Fills a cluster that has the workers of machines.ts, and keeps it busy until `signal` aborts. It
 * can run again on the same data. An action that fails, as without a quorum, is reported and
 * repeated.
 */
export async function runDemo(
  client: QuorateClient,
  signal: AbortSignal,
  onError: (error: Error) => void,
): Promise<void> {
  const wait = (ms: number) => pause(ms, undefined, { signal }).catch(() => {});
  const retryUntilDone = async (action: () => Promise<unknown>): Promise<void> => {
    while (!signal.aborted) {
      try {
        await action();
        return;
      } catch (error) {
        if (!signal.aborted) onError(error as Error);
        await wait(ROUND_MS);
      }
    }
  };
  const repeat = async (everyMs: number, action: () => Promise<unknown>): Promise<void> => {
    while (!signal.aborted) {
      await retryUntilDone(action);
      await wait(everyMs);
    }
  };

  await retryUntilDone(() => configure(client));
  const nextImport = workflowSeries(client, 'import', importRows);
  await Promise.all([
    repeat(ROUND_MS, taskRounds(client)),
    repeat(5 * MINUTE_MS, workflowSeries(client, 'release', release)),
    // Two imports start at once: the first ends quickly, and the second shows work in progress.
    retryUntilDone(nextImport).then(() => repeat(20 * MINUTE_MS, nextImport)),
    // The alert about a rollback lasts an hour, so this keeps one on display.
    repeat(45 * MINUTE_MS, () => deployCrashingVersion(client, signal)),
  ]);
}

async function configure(client: QuorateClient): Promise<void> {
  await client.cluster.updateSettings({ name: 'demo' });
  await client.queues.pause('reports');
  await client.apply(MANIFEST);
  await client.apply(STOREFRONT);

  // This is rejected if the order from the last start has failed or was cancelled.
  await client.submit(ORDER).catch(() => {});
  // Run them once, so that they show outcomes from the start. This is rejected if a run from the
  // last start is still unfinished.
  for (const id of ['heartbeat', 'sync-crm']) await client.schedules.run(id).catch(() => {});
}

/** Returns an action that adds tasks to each queue that has room for them. */
function taskRounds(client: QuorateClient): () => Promise<void> {
  const submitted = new Map<string, number>();
  return async () => {
    const queues = await client.queues.list();
    const tasks = QUEUE_LOADS.flatMap((load) => {
      const { queue, maxPending, perRound } = load;
      const pending = queues.find(({ name }) => name === queue)?.counts.pending ?? 0;
      const room = Math.max(0, maxPending - pending);
      const isFirstRound = !submitted.has(queue);
      const length = isFirstRound ? room : Math.min(room, perRound);

      const countBefore = submitted.get(queue) ?? 0;
      submitted.set(queue, countBefore + length);
      return Array.from({ length }, (_, index) => taskOf(load, countBefore + index));
    });
    if (tasks.length > 0) await client.submitMany(tasks);
  };
}

/** Returns an action that submits the workflow `NAME-N`, with the next N after all that exist. */
function workflowSeries(
  client: QuorateClient,
  name: string,
  define: (n: number) => WorkflowDefinition,
): () => Promise<void> {
  let last = 0;
  return async () => {
    let unfinished = 0;
    for await (const { id, finishedAt } of client.workflows.list({ queue: 'default' })) {
      const n = new RegExp(`^${name}-(\\d+)$`).exec(id)?.[1];
      if (n === undefined) continue;
      last = Math.max(last, Number(n));
      if (finishedAt === null) unfinished++;
    }

    if (unfinished >= MAX_UNFINISHED_WORKFLOWS) return;
    last++;
    await client.workflows.submit({ ...define(last), id: `${name}-${last}` });
  };
}

async function deployCrashingVersion(client: QuorateClient, signal: AbortSignal): Promise<void> {
  const checkout = (await client.services.list()).find(({ id }) => id === 'checkout');
  if (checkout === undefined) return;
  // Wait for the current rollout to complete, so that there is a version to roll back to.
  await client.services.waitFor('checkout', { version: checkout.version, signal });
  await client.services.upsert('checkout', CRASHING_CHECKOUT);
}
