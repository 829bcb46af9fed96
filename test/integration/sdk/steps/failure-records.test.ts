/** Where a step is retried, and what is stored about failed steps and children. */

import {
  defineHandlers,
  type Handler,
  NonRetryableError,
  RetryAfterError,
} from '../../../../src/index.ts';
import { silentLogger } from '../../../../src/shared/logger.ts';
import { startMemoryManager } from '../../../../src/testing/memory-manager.ts';
import { TestCluster } from '../../../../src/testing/test-cluster.ts';
import { VirtualClock } from '../../../../src/testing/virtual-clock.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { hang, raise, START } from '../../../support/sdk/step-cluster.ts';

const handlers = defineHandlers({
  child: raise(Object.assign(new NonRetryableError('no'), { code: 'card', reason: 'funds' })),
  async parent(_: null, { step, runChildren, getFailedChildren }) {
    await step('slow', ({ signal }) => hang(signal)).catch(() => {});
    await runChildren('parts', [{ name: 'child', allowFailure: true }]);
    return (await getFailedChildren('parts')).map(({ error }) => [error['code'], error['reason']]);
  },
});

async function start(t: Test) {
  // As `createTestCluster` does. The final 0 means that the clock never waits for a busy handler.
  const clock = new VirtualClock(START);
  const manager = await startMemoryManager(clock.withLazyTimers(5000), silentLogger);
  await clock.idle();
  const cluster = new TestCluster(manager, clock, silentLogger, 0);
  t.teardown(() => cluster.close());
  return cluster;
}

/** What differs from a plain task whose step fails four times. */
interface Scenario {
  readonly timeout?: string;
  readonly rateLimit?: { max: number; per: string };
  readonly error?: Error;
  readonly handlerOptions?: { concurrency: number };
}

const SCENARIOS: Record<string, Scenario> = {
  usual: {},
  // The backoffs take 1 + 2 + 4 + 8 s, which is more than this timeout.
  timeout: { timeout: '8s' },
  rateLimit: { rateLimit: { max: 100, per: '1s' } },
  heldQueue: { error: new RetryAfterError('busy', '1s', { queue: true }) },
  concurrency: { handlerOptions: { concurrency: 1 } },
};

t.test('a retry under a limit, a hold or a short timeout keeps its slot', async (t) => {
  for (const [name, scenario] of Object.entries(SCENARIOS)) {
    const { timeout = '1h', rateLimit, error = 'down', handlerOptions } = scenario;
    const cluster = await start(t);
    if (rateLimit) await cluster.client.queues.upsert('main', { rateLimit });

    // A task that gave up its slot would call its handler again, which is another run.
    let runs = 0;
    const runOfEachTry: number[] = [];
    const run: Handler = (_, { step }) => {
      runs++;
      return step('call', () => {
        runOfEachTry.push(runs);
        if (runOfEachTry.length === 5) return true;
        throw error;
      });
    };
    const main = { run, ...handlerOptions };
    await cluster.startWorker({ handlers: { main } });

    await cluster.client.submit('main', null, {
      maxAttempts: 5,
      backoff: { delay: '1s', jitter: 0 },
      timeout,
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
