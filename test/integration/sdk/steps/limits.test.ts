/**
 * Histories at their limits, and what operators do with them, through the SDK and a real worker.
 *
 * A task's history holds its stored steps and waits: at most 10,000 entries and 16 MiB.
 */
import { randomBytes } from 'node:crypto';
import type { HandlerContext, Handlers } from '../../../../src/index.ts';
import { createTestCluster } from '../../../../src/testing/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { isQuick, slow } from '../../../support/slow.ts';

type Run = (input: never, context: HandlerContext) => unknown;

async function start(t: Test, handlers: Record<string, Run>, now = 2e12) {
  // No handler here waits for anything real, and one that waits for room needs the clock to move.
  const cluster = await createTestCluster({ now, handlerWait: '10ms' });
  t.teardown(() => cluster.close());
  await cluster.startWorker({ handlers: handlers as Handlers, capacity: { slots: 3 } });
  const { client } = cluster;

  /** Lets time pass. Returns the task's value, or the code of its error, or else its state. */
  const outcomeAfter = async (id: string, after = '10s'): Promise<unknown> => {
    await cluster.advance(after);
    const { state, result } = await client.getTask(id);
    return state === 'succeeded' ? result?.value : (result?.errors[0]?.code ?? state);
  };
  return { cluster, client, outcomeAfter };
}

t.test('a history of several pages is replayed and listed, and a sleep is ended', async (t) => {
  const count = isQuick ? 1200 : 9999;
  const indexes = Array.from({ length: count }, (_, index) => index);
  let stepRuns = 0;
  const { client, outcomeAfter } = await start(t, {
    async long(_, { step, sleep }) {
      const values = await Promise.all(indexes.map((n) => step(`${n}`, () => stepRuns++)));
      await sleep('month', '30d');
      return values.length;
    },
  });

  await client.submit('long', null, { id: 'a' });
  t.equal(await outcomeAfter('a'), 'pending');

  await t.rejects(client.wake('a', 'week'), { code: 'notSleeping' });
  await client.wake('a', 'month');
  t.same([await outcomeAfter('a'), stepRuns], [count, count]);

  const values = (await client.listCheckpoints('a')).map(({ value }) => value);
  // The final null is the entry of the sleep.
  t.equal(values.join(), [...indexes, null].join());
});

slow.test('a task stores 16 MiB, and cannot catch the refusal of more', async (t) => {
  let stepRuns = 0;
  const { client, outcomeAfter } = await start(t, {
    async large(count: number, { step, sleep }) {
      for (let n = 0; n < count; n++)
        await step(`${n}`, () => {
          stepRuns++;
          return randomBytes(1 << 20);
        }).catch(() => {});
      await sleep('replay', 1);
      return 'done';
    },
  });

  await client.submit('large', 16, { id: 'fits' });
  await client.submit('large', 20, { id: 'exceeds' });
  // The first task runs its 16 steps. The second task ends when its 17th value is refused.
  t.same(
    [await outcomeAfter('fits'), await outcomeAfter('exceeds'), stepRuns],
    ['done', 'checkpointsTooLarge', 16 + 17],
  );
});

t.test('equal signals are delivered each, unless they have the same request id', async (t) => {
  const { client, outcomeAfter } = await start(t, {
    chat: (_, { waitForSignal }) => Promise.all([1, 2, 3, 4].map(() => waitForSignal('say'))),
  });
  await client.submit('chat', null, { id: 'a' });

  for (const _ of [1, 2]) await client.signal('a', 'say', 'yes');
  for (const text of ['first', 'resent']) await client.signal('a', 'say', text, { requestId: 'r' });
  await client.signal('a', 'say', 'bye');

  t.same(await outcomeAfter('a'), ['yes', 'yes', 'first', 'bye']);
});

t.test('children that are started anew, as after a restore, have the same keys', async (t) => {
  const run = async (now: number, id: string) => {
    const handlers: Record<string, Run> = {
      pay: (_, { step, taskId }) => step('pay', ({ idempotencyKey }) => [taskId, idempotencyKey]),
      order: (_, { runChildren }) => runChildren('c', [{ name: 'pay' }, { name: 'pay' }]),
    };
    const { client, outcomeAfter } = await start(t, handlers, now);
    await client.submit('order', null, { id });
    return (await outcomeAfter(id)) as string[][];
  };

  const children = [await run(2e12, 'a'), await run(3e12, 'a'), await run(4e12, 'b')].flat();
  // All six children have different ids.
  t.equal(new Set(children.map(([id]) => id)).size, 6);

  // Both runs of the parent a have the same two keys, and the parent b has two other keys.
  const keys = children.map(([, key]) => key);
  t.same(
    keys.map((key) => keys.indexOf(key)),
    [0, 1, 0, 1, 4, 5],
  );
});

t.test('accepted tasks finish in a full cluster, and run each body once', async (t) => {
  let stepRuns = 0;
  const { client, outcomeAfter } = await start(t, {
    async tree(depth: number, { step, sleep, runChildren }) {
      for (const name of ['before', 'after']) {
        await step(name, () => {
          stepRuns++;
          return randomBytes(100_000);
        });
        await sleep(`pause ${name}`, '1s');
      }
      if (depth > 0) await runChildren('c', [{ name: 'tree', input: depth - 1 }]);
      return 'done';
    },
  });

  await client.cluster.updateSettings({ maxPayloadStorageBytes: 1 << 20 });
  const ids = [...'abcdefgh'];
  for (const id of ids) await client.submit('tree', 1, { id, maxAttempts: 1, delay: '1s' });
  await outcomeAfter('a', '3s');
  await t.rejects(client.submit('tree', 0), { code: 'stateFull' });

  for (const id of ids) t.equal(await outcomeAfter(id, id === 'a' ? '2m' : '1s'), 'done');
  // Each task has two steps, and so has its child.
  t.equal(stepRuns, 4 * ids.length);
});

t.test('far above the limit of the state a tree finishes, and an endless one fails', async (t) => {
  const { client, outcomeAfter } = await start(t, {
    async tree(depth: number, { sleep, runChildren }) {
      await Promise.all([...'xyz'].map((name) => sleep(name, 1)));
      if (depth !== 0) await runChildren('c', [{ name: 'tree', input: depth - 1 }]);
      return 'done';
    },
  });

  await client.submit('tree', -1, { id: 'endless', delay: '1s' });
  await client.submit('tree', 3, { id: 'finite', delay: '1s' });
  // These tasks never run, and keep the state above the limit that is set next.
  await client.submit('nobody', null, { array: { from: 1, to: 5000 }, delay: '1d' });
  await client.cluster.updateSettings({ maxStateBytes: 1 << 20 });

  t.same(
    [await outcomeAfter('finite', '30s'), await outcomeAfter('endless')],
    ['done', 'childFailed'],
  );
});
