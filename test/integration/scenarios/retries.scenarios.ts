/** Operators retry failures weeks later, when other tasks have been retried, deleted or have expired. */
import type { Application, Scenario } from './scenario.ts';

const PRICE = { unique: { key: 'price', onConflict: 'coalesce' } } as const;

/** Starts a worker on which the work of these names fails, until the set is cleared. */
async function startShop({ sdk, effect, startWorkers }: Application, ...names: string[]) {
  const broken = new Set(names);
  const work = (name: string): void => {
    if (broken.has(name)) throw new sdk.NonRetryableError('503');
    effect(name);
  };
  const handlers = sdk.defineHandlers({
    work,
    parent: (children: { name: string }[], { runChildren }) => runChildren('children', children),
    async book(_: unknown, { step }) {
      await step('reserve', () => work('reserve'), { undo: () => work('release') });
      throw new sdk.NonRetryableError('declined');
    },
  });
  await startWorkers(1, { handlers });
  return broken;
}

async function findFailed({ client }: Application, queue: string): Promise<string> {
  for await (const { id } of client.listTasks({ queue, state: 'failed' })) return id;
  throw new Error(`no task has failed in the queue ${queue}`);
}

/** A program that is judged by its effects carries on after a refusal. */
const ignoreRefusal = (error: { code?: string }): void => {
  if (error.code !== 'retryRejected') throw error;
};

export const scenarios: Scenario[] = [
  {
    name: 'a refund fails, the order is shipped after all, and a month later all failures are retried',
    max: { longestSeconds: 1, failed: 1 },
    under: { backlog: 'a month beside a backlog takes too long' },
    async run(app) {
      const { cluster, client, effects, finish } = app;
      const broken = await startShop(app, 'ship', 'refund');
      await client.submit('work', 'ship', { id: 'ship' });
      await client.submit('work', 'refund', { dependsOn: [{ id: 'ship', on: 'ranAndFailed' }] });
      await finish('1s');
      broken.clear();
      await client.retry('ship', { afterRollback: true });
      await cluster.advance('30d');

      await client.retryTasks({ state: 'failed' });
      await finish('1s');
      return { refundedAfterShipping: Number(effects.includes('refund')) };
    },
  },

  ...(['task', 'member'] as const).map(
    (kind): Scenario => ({
      name: `a ${kind} is refunded by a separate task, its failed undo is repaired, and it is retried afresh`,
      max: { longestSeconds: 1, failed: 1 },
      async run(app) {
        const { client, effects, finish } = app;
        const broken = await startShop(app, 'release');
        const trip = client.workflow('trip');
        trip.add('book', null, { id: 'hotel' });
        const id = 'trip:hotel';
        await (kind === 'task' ? client.submit('book', null, { id }) : trip.submit());
        await client.submit('work', 'refund', { dependsOn: [{ id, on: 'ranAndFailed' }] });
        await finish('1s');
        broken.clear();
        await client.retry(id);
        await finish('1s');

        await client.retry(id, { fresh: true }).catch(ignoreRefusal);
        await finish('1s');
        return { bookedForFree: effects.filter((effect) => effect === 'reserve').length - 1 };
      },
    }),
  ),

  ...(['parent', 'array'] as const).map(
    (above): Scenario => ({
      name: `a price fails to be saved two levels below a retried ${above}, after a newer price`,
      max: { longestSeconds: 1, failed: above === 'parent' ? 3 : 2 },
      worse: {
        before: { failed: 0 },
        why: 'the retry is refused, instead of saving the old price',
      },
      async run(app) {
        const { client, effects, finish } = app;
        const broken = await startShop(app, 'old price');
        const children = [{ name: 'work', input: 'old price', ...PRICE }];
        if (above === 'array')
          await client.submit('parent', children, { id: 'top', array: { from: 0, to: 0 } });
        else await client.submit('parent', [{ name: 'parent', input: children }], { id: 'top' });
        await finish('1s');
        broken.clear();
        await client.submit('work', 'new price', PRICE);
        await finish('1s');

        await client.retry('top').catch(ignoreRefusal);
        await finish('1s');
        return { oldPrices: Number(effects.includes('old price')) };
      },
    }),
  ),

  {
    name: 'a member is deleted while its child owes an undo, and that child is retried',
    max: { longestSeconds: 1, failed: 1 },
    async run(app) {
      const { client, effects, finish } = app;
      const broken = await startShop(app, 'release');
      const trip = client.workflow('trip');
      trip.add('parent', [{ name: 'book' }, { name: 'work', input: 'mail' }], { id: 'hotel' });
      await trip.submit();
      await finish('1s');
      broken.clear();
      await client.deleteTask('trip:hotel');

      await client.retry(await findFailed(app, 'book')).catch(ignoreRefusal);
      await finish('1s');
      return { neverReleased: Number(!effects.includes('release')) };
    },
  },
];
