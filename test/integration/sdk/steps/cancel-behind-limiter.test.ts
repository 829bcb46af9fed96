/** A worker is lost during a step, the task is cancelled, and the next worker's limiter is busy. */
import pLimit from 'p-limit';
import t from '../../../support/exact-tap.ts';
import { raise, start } from '../../../support/sdk/step-cluster.ts';

for (const losses of [1, 2])
  t.test(`the handler learns the outcome of that step only (losses: ${losses})`, async (t) => {
    const { cluster, client, log, effect, submit, outcomeAfter } = await start(t, {
      handlerWait: 20,
    });
    let limit = pLimit(1);
    const charge = () => (log.push('charge') === 1 ? new Promise(() => {}) : 'paid');
    await submit(async (_, { step, sleep, nonCancellable }) => {
      await step('price', () => {});
      const receipt = await limit(() => step('charge', charge)).catch(() => null);
      await limit(() => step('mail', effect('mail'))).catch(() => {});
      await nonCancellable(async () => {
        await sleep('replay', '1m');
        if (receipt !== null) await step('refund', effect('refund'));
      });
    });
    await cluster.advance('1s');

    await client.cluster.pause();
    await cluster.loseWorker();
    await client.cancel('main');
    for (let count = 1; count <= losses; count++) {
      limit = pLimit(1);
      void limit(() => (count === losses ? cluster.sleep('10s') : new Promise(() => {})));
      await (count === 1 ? client.cluster.resume() : cluster.loseWorker());
      await cluster.advance('5s');
    }

    t.equal(await outcomeAfter('5m'), 'cancelled');
    t.same(log, ['charge', 'charge', 'refund']);
  });

for (const past of ['nothing', 'a failed attempt'])
  t.test(`after ${past}, a step that waits for the limiter does not begin`, async (t) => {
    const { cluster, client, log, effect, submit, outcomeAfter } = await start(t, {
      handlerWait: 20,
    });
    const limit = pLimit(1);
    void limit(() => cluster.sleep('1m'));
    await submit(async (_, { step, attempt }) => {
      await step('price', () => {});
      if (past !== 'nothing' && attempt === 1) raise(new Error('503'))();
      await limit(() => step('charge', effect('charge')));
    });
    await cluster.advance('30s');
    await client.cancel('main');

    t.equal(await outcomeAfter('5m'), 'cancelled');
    t.same(log, []);
  });
