/** What steps store before and after a cluster version takes effect. */

import {
  defineHandlers,
  type Handler,
  NonRetryableError,
  RetryAfterError,
} from '../../../src/index.js';
import { FIRST_VERSION } from '../../../src/model/versions.js';
import { silentLogger } from '../../../src/shared/logger.js';
import { startMemoryManager } from '../../../src/testing/memory-manager.js';
import { TestCluster } from '../../../src/testing/test-cluster.js';
import { VirtualClock } from '../../../src/testing/virtual-clock.js';
import { readFailedChildren } from '../../../src/worker/executors/handler/steps/failed-children.js';
import t, { type Test } from '../../exact-tap.js';
import { hang, raise } from './step-cluster.js';

const handlers = defineHandlers({
  child: raise(Object.assign(new NonRetryableError('no'), { code: 'card', reason: 'funds' })),
  async parent(_: null, { step, runChildren, getFailedChildren }) {
    await step('slow', ({ signal }) => hang(signal)).catch(() => {});
    await runChildren('parts', [{ name: 'child', allowFailure: true }]);
    return (await getFailedChildren('parts')).map(({ error }) => [error['code'], error['reason']]);
  },
});

async function start(t: Test) {
  const clock = new VirtualClock(2e12);
  const manager = await startMemoryManager(clock.withLazyTimers(5000), silentLogger);
  await clock.idle();
  const cluster = new TestCluster(manager, clock, silentLogger, 0);
  t.teardown(() => cluster.close());
  return { cluster, state: manager.replica.state };
}

t.test('before version 3, a retry under a limit, a hold or a short timeout suspends', async (t) => {
  // The run of each try.
  const cases = {
    usual: '1 1 1 1 1',
    timeout: '1 1 1 2 3',
    rateLimit: '1 2 3 4 5',
    heldQueue: '1 2 3 4 5',
    concurrency: '1 1 1 1 1',
  };
  for (const [name, before] of Object.entries(cases))
    for (const number of [2, 3]) {
      const { cluster, state } = await start(t);
      state.version = { ...state.version, number };
      if (name === 'rateLimit')
        await cluster.client.queues.upsert('main', { rateLimit: { max: 100, per: '1s' } });
      let runs = 0;
      const log: number[] = [];
      const error =
        name === 'heldQueue' ? new RetryAfterError('busy', '1s', { queue: true }) : 'down';
      const run: Handler = (_, { step }) =>
        ++runs && step('call', () => log.push(runs) === 5 || raise(error)());
      const main = { run, ...(name === 'concurrency' && { concurrency: 1 }) };
      await cluster.startWorker({ handlers: { main } });
      await cluster.client.submit('main', null, {
        maxAttempts: 5,
        backoff: { delay: '1s', jitter: 0 },
        timeout: name === 'timeout' ? '8s' : '1h',
      });
      await cluster.advance('20s');
      t.equal(log.join(' '), number === 2 ? before : '1 1 1 1 1', `${name}, version ${number}`);
    }
});

t.test(
  "the fields of a child's error and the reason of a timeout wait for version 2",
  async (t) => {
    const { cluster, state } = await start(t);
    await cluster.startWorker({ handlers });
    for (const [version, field, reason] of [
      [FIRST_VERSION, null, 'its wait has ended'],
      [state.version, 'funds', 'timed out after 100 ms'],
    ] as const) {
      state.version = version;
      const { id } = await cluster.client.submit('parent', null, { timeout: 100, maxAttempts: 1 });
      await cluster.advance(200);
      const { result, attempts } = await cluster.client.getTask(id);
      t.same([result?.value, attempts[0]?.reason], [[['card', field]], reason]);
    }
  },
);

t.test(
  'the response of a manager of 0.4.0 does not pass for a list of failed children',
  async (t) => {
    const port = { readFailedChildren: async () => ({ results: [], cursor: null }) };
    await t.rejects(readFailedChildren({ port } as never, 0), {
      message: /needs managers of 0.5.0/,
    });
  },
);
