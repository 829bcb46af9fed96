/** Plays the surprises of which the guides warn, together with the way out that each guide names. */
import { type Handlers, NonRetryableError } from '../../../src/index.ts';
import { createTestCluster } from '../../../src/testing/index.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { START } from '../../support/sdk/step-cluster.ts';

async function start(t: Test, handlers: Handlers) {
  const cluster = await createTestCluster({ now: START, handlerWait: '1m' });
  t.teardown(() => cluster.close());
  await cluster.startWorker({ handlers });
  return { cluster, client: cluster.client };
}

t.test('only a rerun runs the old input of a debounced task last', async (t) => {
  const inputs: unknown[] = [];
  let isDown = true;
  const { cluster, client } = await start(t, {
    reindex(input) {
      if (isDown) throw new NonRetryableError('the index is down');
      inputs.push(input);
    },
  });
  const debounce = { delay: '5s', unique: { key: 'shop', onConflict: 'coalesce' } } as const;

  const { id } = await client.submit('reindex', 'old', debounce);
  await cluster.advance('10s');
  isDown = false;
  await client.submit('reindex', 'new', debounce);
  await cluster.advance('10s');

  await client.retryTasks({ state: 'failed' });
  await cluster.advance('10s');
  t.same(inputs, ['new']);

  await t.rejects(client.retry(id), { code: 'retryRejected' });
  await client.rerun(id);
  await cluster.advance('10s');
  t.same(inputs, ['new', 'old']);
});

t.test('a corrected schedule skips its runs until the waiting run is cancelled', async (t) => {
  let runs = 0;
  const { cluster, client } = await start(t, { report: () => void runs++ });
  const options = { every: '1m', overlap: 'skip' } as const;

  await client.schedules.upsert('nightly', { ...options, task: { name: 'reprot', input: null } });
  await cluster.advance('90s');
  await client.schedules.upsert('nightly', { ...options, task: { name: 'report', input: null } });
  await cluster.advance('3m');
  t.equal(runs, 0);

  await client.cancelTasks({ handler: 'reprot' });
  await cluster.advance('3m');
  t.equal(runs, 3);
});

const UNDOING_ORDERS = { all: ['undo', 'slow'], allSettled: ['slow', 'undo'] };

for (const [method, expected] of Object.entries(UNDOING_ORDERS)) {
  t.test(`with Promise.${method}, the steps end in the order ${expected}`, async (t) => {
    const effects: string[] = [];
    const { cluster, client } = await start(t, {
      async order(_, { step, nonCancellable }) {
        const steps = [
          step('slow', () => cluster.sleep('10s').then(() => void effects.push('slow'))),
          step('broken', () => Promise.reject(new NonRetryableError('sold out'))),
        ];
        try {
          if (method === 'allSettled') await Promise.allSettled(steps);
          await Promise.all(steps);
        } catch (error) {
          await nonCancellable(() => step('undo', () => void effects.push('undo')));
          throw error;
        }
      },
    });

    await client.submit('order', null);
    await cluster.advance('1m');
    t.same(effects, expected);
  });
}

t.test('a child finds its parent through the workflow of its siblings', async (t) => {
  const { cluster, client } = await start(t, {
    parent: (_, { runChildren }) => runChildren('children', [{ name: 'child', input: null }]),
    async child(_, { workflowId }): Promise<unknown> {
      return (await client.getTask(workflowId ?? '')).parentId;
    },
  });

  await client.submit('parent', null, { id: 'order-17' });
  await cluster.advance('10s');

  t.same((await client.getTask('order-17')).result?.value, ['order-17']);
});

t.test('the counts of a queue reach 0 only when its last task has finished', async (t) => {
  const { cluster, client } = await start(t, { mail: (_, { sleep }) => sleep('pause', '1m') });
  async function countUnfinished(): Promise<number> {
    const { pending, assigned, running } = (await client.queues.get('mail')).counts;
    return pending + assigned + running;
  }

  await client.submit('mail', null, { delay: '1m' });
  t.equal(await countUnfinished(), 1, 'the task is delayed');
  await cluster.advance('90s');
  t.equal(await countUnfinished(), 1, 'the task is suspended');
  await cluster.advance('1m');
  t.equal(await countUnfinished(), 0);
});
