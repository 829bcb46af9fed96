import { BROKEN_NODE } from '../../../src/cli/lib/demo/machines.ts';
import type { QuorateClient } from '../../../src/client/index.ts';
import { sleep, systemClock } from '../../../src/shared/clock.ts';
import { waitFor } from '../../support/wait.ts';

const POLL_MS = 250;

/** Resolves when the demo has something for every view. */
export async function waitUntilFilled(client: QuorateClient): Promise<void> {
  const failed = async (queue: string) =>
    (await client.listTasks({ queue, state: 'failed' })).map((task) => JSON.stringify(task));
  const conditions: Record<string, () => Promise<boolean>> = {
    'the invoices': async () => (await client.queues.get('billing')).counts.pending === 3000,
    'a failed release': async () => (await client.workflows.get('release-1')).state === 'failed',
    'a finished import': async () => (await client.workflows.get('import-1')).state === 'succeeded',
    'a broken row': async () => (await client.getTask('import-2:rows:2')).state === 'failed',
    'bounced mail': async () => (await failed('mail')).length >= 3,
    'each error of webhooks': async () => {
      const tasks = (await failed('webhooks')).join();
      return [401, 404, 429, 503].every((status) => tasks.includes(`status ${status}`));
    },
    'a failing schedule': async () => (await client.schedules.get('sync-crm')).failing === true,
    'a healthy service': async () => (await client.services.get('api')).state === 'ready',
    'an application': async () =>
      (await client.services.get('storefront.web')).state === 'ready' &&
      (await client.services.get('storefront.search')).state === 'ready',
    'a rollback': async () =>
      (await client.services.get('checkout')).rollout.state === 'rolledBack',
    'a degraded node': async () =>
      ((await client.nodes.get(BROKEN_NODE)).degraded ?? []).length > 0,
  };

  for (const [what, holds] of Object.entries(conditions)) {
    let lastError = '';
    const look = async (): Promise<boolean> => {
      const found = await holds().catch((error: Error) => {
        lastError = error.message;
        return false;
      });
      if (!found) await sleep(systemClock, POLL_MS);
      return found;
    };
    await waitFor(`${what} in the demo`, look, () => lastError, 180_000);
  }
}
