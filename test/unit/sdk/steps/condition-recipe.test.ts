/** The recipe "Waiting for a condition" of docs/guides/steps.md, as it is printed there. */
import { transformSync } from 'esbuild';
import { defineHandlers } from '../../../../src/index.ts';
import { createTestCluster } from '../../../../src/testing/index.ts';
import { BLOCKS } from '../../../support/e2e/pages.ts';
import t, { type Test } from '../../../support/exact-tap.ts';

const recipe = BLOCKS.find(({ heading }) => heading === 'Waiting for a condition')?.text ?? '';
const { code } = transformSync(recipe, { loader: 'ts' });
const handlers = new Function('defineHandlers', `${code}; return handlers`)(defineHandlers);

async function start(t: Test) {
  const cluster = await createTestCluster();
  t.teardown(() => cluster.close());
  await cluster.startWorker({ handlers });
  const { client } = cluster;
  const { id } = await client.submit('trial', null, { maxAttempts: 1 });

  async function outcomeAfter(duration: string): Promise<unknown> {
    await cluster.advance(duration);
    const { state, result, pendingReason } = await client.getTask(id);
    return result?.value ?? pendingReason ?? state;
  }
  const update = (changes: object) => client.signal(id, 'update', changes);
  return { outcomeAfter, update, cancel: () => client.cancel(id) };
}

t.test('a signal that does not meet the condition does not extend the timeout', async (t) => {
  const { outcomeAfter, update } = await start(t);
  t.equal(await outcomeAfter('2d'), 'suspended');

  await update({ projects: 0 });

  t.equal(await outcomeAfter('23h'), 'suspended');
  t.equal(await outcomeAfter('2h'), 'inactive');
});

t.test('the timer of an earlier wait does not end a later wait', async (t) => {
  const { outcomeAfter, update } = await start(t);
  await update({ projects: 1 });

  t.equal(await outcomeAfter('13d'), 'suspended');
  t.equal(await outcomeAfter('2d'), 'expired');
});

t.test('a later condition sees the signals of an earlier wait', async (t) => {
  const { outcomeAfter, update } = await start(t);
  await update({ hasPaid: true });
  t.equal(await outcomeAfter('1d'), 'suspended');

  await update({ projects: 1 });

  t.equal(await outcomeAfter('1s'), 'paid');
});

t.test('the task can be cancelled while it waits', async (t) => {
  const { outcomeAfter, update, cancel } = await start(t);
  await update({ projects: 1 });
  t.equal(await outcomeAfter('1d'), 'suspended');

  await cancel();

  t.equal(await outcomeAfter('1s'), 'cancelled');
});
