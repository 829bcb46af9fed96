/** Where a step is retried, and what is stored about failed steps and children. */

import {
  defineHandlers,
  type Handler,
  NonRetryableError,
  RetryAfterError,
} from '../../../src/index.js';
import { silentLogger } from '../../../src/shared/logger.js';
import { startMemoryManager } from '../../../src/testing/memory-manager.js';
import { TestCluster } from '../../../src/testing/test-cluster.js';
import { VirtualClock } from '../../../src/testing/virtual-clock.js';
import t, { type Test } from '../../exact-tap.js';
import { hang, raise, START } from './step-cluster.js';

const handlers = defineHandlers({
  child: raise(Object.assign(new NonRetryableError('no'), { code: 'card', reason: 'funds' })),
  async parent(_: null, { step, runChildren, getFailedChildren }) {
    await step('slow', ({ signal }) => hang(signal)).catch(() => {});
    await runChildren('parts', [{ name: 'child', allowFailure: true }]);
    return (await getFailedChildren('parts')).map(({ error }) => [error['code'], error['reason']]);
  },
});

async function start(t: Test) {
  const clock = new VirtualClock(START);
  const manager = await startMemoryManager(clock.withLazyTimers(5000), silentLogger);
  await clock.idle();
  const cluster = new TestCluster(manager, clock, silentLogger, 0);
  t.teardown(() => cluster.close());
  return cluster;
}

t.test('a retry under a limit, a hold or a short timeout keeps its slot', async (t) => {
  for (const name of ['usual', 'timeout', 'rateLimit', 'heldQueue', 'concurrency']) {
    const cluster = await start(t);
    if (name === 'rateLimit')
      await cluster.client.queues.upsert('main', { rateLimit: { max: 100, per: '1s' } });

    let runs = 0;
    const runOfEachTry: number[] = [];
    const error =
      name === 'heldQueue' ? new RetryAfterError('busy', '1s', { queue: true }) : 'down';
    const run: Handler = (_, { step }) => {
      runs++;
      return step('call', () => {
        runOfEachTry.push(runs);
        if (runOfEachTry.length === 5) return true;
        throw error;
      });
    };
    const main = { run, ...(name === 'concurrency' && { concurrency: 1 }) };
    await cluster.startWorker({ handlers: { main } });

    await cluster.client.submit('main', null, {
      maxAttempts: 5,
      backoff: { delay: '1s', jitter: 0 },
      timeout: name === 'timeout' ? '8s' : '1h',
    });
    await cluster.advance('20s');

    t.equal(runOfEachTry.join(' '), '1 1 1 1 1', `${name}: each try is in the first run`);
  }
});

t.test("the fields of a child's error and the reason of a timeout are stored", async (t) => {
  const cluster = await start(t);
  await cluster.startWorker({ handlers });
  const { id } = await cluster.client.submit('parent', null, { timeout: 100, maxAttempts: 1 });
  await cluster.advance(200);

  const { result, attempts } = await cluster.client.getTask(id);
  t.same([result?.value, attempts[0]?.reason], [[['card', 'funds']], 'timed out after 100 ms']);
});
