/** Names such as `fetch ${url}`, under the cluster versions 10 and 11. */

import { createHash } from 'node:crypto';
import type { Handler, HandlerContext } from '../../../../src/index.ts';
import { Replica } from '../../../../src/manager/replica/replica.ts';
import { createTestCluster } from '../../../../src/testing/index.ts';
import { toUndoName } from '../../../../src/worker/steps/requests.ts';
import { VERSION_10 } from '../../../support/cluster/replicas.ts';
import t, { type Test } from '../../../support/exact-tap.ts';

const LONG = `fetch https://example.com/?q=${'x'.repeat(2000)}`;
const hash = (name: string): string => createHash('sha256').update(name).digest('hex');

async function start(t: Test, job: (input: never, context: HandlerContext) => unknown) {
  // A test cluster does not expose its replica.
  let replica!: Replica;
  const startReplica = Replica.prototype.start;
  t.capture(Replica.prototype, 'start', function (this: Replica) {
    replica = this;
    return startReplica.call(this);
  });

  const cluster = await createTestCluster();
  t.teardown(() => cluster.close());
  await cluster.startWorker({ handlers: { job: job as Handler } });

  const run = async (input: unknown = null, id = 'job') => {
    await cluster.client.submit('job', input, { id, maxAttempts: 1 });
    await cluster.advance('1s');
    return cluster.client.getTask(id);
  };
  return { cluster, client: cluster.client, replica, run };
}

t.test('a step with a long name runs once, and is undone', async (t) => {
  const log: string[] = [];
  const { cluster, client, run } = await start(t, async (_, { step, waitForSignal, sleep }) => {
    await step(LONG, ({ idempotencyKey }) => log.push(idempotencyKey), {
      undo: () => log.push('undone'),
    });
    log.push(String(await waitForSignal(`${LONG} done`)));
    await sleep(`${LONG} rest`, '1d');
    throw new Error('as ordered');
  });

  await run();
  await cluster.advance('1h');
  await client.signal('job', `${LONG} done`, 'signalled');
  await cluster.advance('1s');
  await client.wake('job', `${LONG} rest`);
  await cluster.advance('1m');

  t.match(await client.getTask('job'), { state: 'failed', result: { error: /as ordered/ } });
  t.strictSame(
    log.filter((line) => line !== 'signalled'),
    [`job/${hash(LONG)}`, 'undone'],
  );
  t.ok(log.includes('signalled'));
});

t.test('a name may have 4,096 characters', async (t) => {
  const { run } = await start(t, (length: number, { step }) => step('ü'.repeat(length), () => 1));

  t.match(await run(4096, 'fits'), { state: 'succeeded' });
  t.match(await run(4097, 'exceeds'), { state: 'failed', result: { error: /1 to 4096/ } });
});

t.test('only long names count towards the size of a history', async (t) => {
  const { replica, run } = await start(t, async (name: string, context) => {
    await context.setCheckpoint(name, 1);
    await context.setCheckpoint(name, 2);
    await context.sleep(name, '1d');
  });
  const measure = async (name: string, id: string) => {
    await run(name, id);
    return replica.state.tasks.get(id as never)?.status.history?.bytes ?? Number.NaN;
  };

  const base = await measure('x', 'a');
  t.equal(await measure('x'.repeat(128), 'b'), base);
  t.equal(await measure('x'.repeat(1000), 'c'), base + 2000, 'the checkpoint and the sleep');
});

t.test('the names of stored undos stay as they are', async (t) => {
  t.equal(toUndoName('x'.repeat(120)), `undo of ${'x'.repeat(120)}`);
  t.equal(toUndoName('x'.repeat(121)), `undo of ${hash('x'.repeat(121))}`);
});

t.test('under version 10, a long name is refused before its step runs', async (t) => {
  let runs = 0;
  const { client, replica, run } = await start(t, (name: string, { step }) =>
    step(name, () => ++runs),
  );
  replica.state.version = VERSION_10;

  t.match(await run(LONG), { state: 'failed', result: { error: /quorate upgrade finish/ } });
  t.equal(runs, 0);
  t.match(await run('x'.repeat(128), 'short'), { state: 'succeeded' });
  await t.rejects(client.signal('job', LONG), { code: 'upgradeUnfinished' });
});

t.test(
  'under version 10, the managers refuse a long name that a worker has let pass',
  async (t) => {
    const { replica, run } = await start(t, (_, { step }) => {
      replica.state.version = VERSION_10;
      return step(LONG, () => 1);
    });

    t.match(await run(), { state: 'failed', result: { error: /not stored: .*upgrade finish/ } });
  },
);
