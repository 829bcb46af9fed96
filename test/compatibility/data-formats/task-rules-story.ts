/** The part of the application's story with the rules of tasks, deletes and retries of version 11. */
import type { QuorateClient } from '../../../src/client/index.ts';
import { defineHandlers } from '../../../src/worker/index.ts';
import { waitUntil } from '../../support/wait.ts';
import { remember, VALUES_TASK } from './exact-values.ts';

export const taskRuleHandlers = defineHandlers({
  remember,
  /** One checkpoint keeps its chunk. The other checkpoint does not say, and so gets a mark. */
  async dictate(_: null, { emit, setCheckpoint }) {
    emit('kept');
    await setCheckpoint('kept', 1, { keepChunks: true });
    emit('undeclared');
    await setCheckpoint('marked', 2);
    throw Object.assign(new Error('cut off'), { stack: 'Error: cut off' });
  },
  /** The second try of the step replaces the chunk that the first try has marked. */
  async redictate(_: null, { step, setCheckpoint, waitForSignal }) {
    const retry = { maxAttempts: 2, backoff: { delay: 1 } };
    await step(
      'text',
      async ({ attempt, emit }) => {
        emit(`try ${attempt}`);
        if (attempt === 1) await setCheckpoint('marked', 1);
        throw Object.assign(new Error('cut off'), { stack: 'Error: cut off' });
      },
      retry,
    ).catch(() => waitForSignal('never'));
  },
  async miscount(_: null, { step }) {
    await step('charge', () => 7, { undo: () => {} });
    return Number.NaN;
  },
  async split(_: null, { runChildren }) {
    await runChildren('parts', [{ name: 'copy', input: 'part' }]);
  },
});

const run = (name: string) => ({ type: 'handler', name, input: null }) as const;

/** Needs a worker with these handlers, and with `copy` and `refuse` of sdk-story.ts. */
export async function playTaskRulesStory(client: QuorateClient): Promise<void> {
  await addHistories(client);
  await addDeletes(client);
  await addRetryAfterRollback(client);
}

async function addHistories(client: QuorateClient): Promise<void> {
  const untilPending = (id: string, reason: string) =>
    waitUntil(`${id} waits`, async () => (await client.getTask(id)).pendingReason === reason);

  await client.submit({ id: VALUES_TASK, run: run('remember') });
  await untilPending(VALUES_TASK, 'suspended');

  const backoff = { delay: '1d', maxDelay: '1d' };
  await client.submit({ id: 'dictated', run: run('dictate'), backoff });
  await untilPending('dictated', 'backoff');

  await client.submit({ id: 'redictated', run: run('redictate') });
  await untilPending('redictated', 'suspended');

  await client.submit({ id: 'invalid-result', run: run('miscount') });
  await client.waitFor('invalid-result');
}

/** The deleted parent has a child, a log, a key that coalesces, and a dependent that needs its result. */
async function addDeletes(client: QuorateClient): Promise<void> {
  const id = 'deleted-parent';
  const unique = { key: 'report', onConflict: 'coalesce' } as const;
  await client.submit({ id, run: run('split'), unique, logRetention: '100d' });
  await client.submit({ id: 'needs-deleted', run: run('copy'), dependsOn: [id], delay: '100d' });
  await client.waitFor(id);
  await client.deleteTask(id);
}

async function addRetryAfterRollback(client: QuorateClient): Promise<void> {
  const id = 'rolled-back';
  await client.workflows.submit({
    id,
    tasks: [
      { id: 'charge', run: run('copy') },
      { id: 'ship', run: run('refuse'), maxAttempts: 1, dependsOn: ['charge'] },
      { id: 'refund', run: run('copy'), dependsOn: [{ id: 'ship', on: 'ranAndFailed' }] },
    ],
  });
  await client.waitFor(id);
  await client.retry(id, { afterRollback: true });
  await client.waitFor(id);
}
