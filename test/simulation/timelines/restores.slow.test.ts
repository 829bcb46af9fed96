/**
 * What becomes of tasks, schedules and services whose worker or caller outlives a restore.
 *
 * `story` gives each test a cluster with one manager, m1, in virtual time. `startRecorder` starts a
 * worker with the handlers `echo`, `fail` and `hang`, and returns the growing list of their inputs.
 * A restore leaves the cluster paused. The number given to `restore` or `restart` is the downtime
 * in milliseconds. `exclusiveProgram` takes a key, a running time and a lease.
 */

import { RESTORE_REASON } from '../../../src/model/tasks/attempts.ts';
import type { HandlerContext } from '../../../src/worker/index.ts';
import t from '../../support/exact-tap.ts';
import { exclusiveProgram } from '../tasks/programs.ts';
import type { SimBackup, TimelineCluster } from './cluster.ts';
import { startRecorder, story } from './story.ts';

async function deploy({ client }: TimelineCluster, id: string, version: string): Promise<void> {
  await client.services.upsert(id, { command: ['serve', id, version] });
  await client.services.waitFor(id);
}

t.test(
  'exactly the services of the backup run, and a version number can be used again',
  story(async (t, cluster) => {
    const { client } = cluster;
    const listServers = () => [...cluster.servers.values()].sort();
    await cluster.startWorker();
    await Promise.all([deploy(cluster, 'updated', 'old'), deploy(cluster, 'removed', 'old')]);
    const backup = await cluster.backUp();

    await client.services.delete('removed');
    await Promise.all([deploy(cluster, 'updated', 'lost'), deploy(cluster, 'added', 'lost')]);
    t.same(listServers(), ['serve added lost', 'serve updated lost']);

    await cluster.restore(backup);
    await cluster.until('the end of the old instances', () => cluster.servers.size === 0);
    await client.cluster.resume();
    for (const id of ['updated', 'removed']) await client.services.waitFor(id);
    t.same(listServers(), ['serve removed old', 'serve updated old']);

    await deploy(cluster, 'updated', 'new');
    t.same(listServers(), ['serve removed old', 'serve updated new']);
  }),
);

t.test(
  'a handler that outlives a restore does not affect a new task with its id',
  story(async (t, cluster) => {
    const { client } = cluster;
    const finishers = new Map<unknown, () => void>();
    await cluster.startWorker({
      async stubborn(input, { log }) {
        await new Promise<void>((resolve) => finishers.set(input, resolve));
        log(`${input}`);
        return input;
      },
    });
    const backup = await cluster.backUp();
    await client.submit('stubborn', 'old', { id: 'same' });
    await cluster.until('the old run', () => finishers.has('old'));

    await cluster.restore(backup);
    await client.cluster.resume();
    await client.submit('stubborn', 'new', { id: 'same' });
    await cluster.until('the new run', () => finishers.has('new'));

    finishers.get('old')?.();
    await cluster.advance(1000);
    t.match(await client.getTask('same'), { state: 'running', attempt: 1 });

    finishers.get('new')?.();
    const { result } = await client.waitFor('same');
    t.same([result?.value, result?.output], ['new', 'new\n']);
  }),
);

t.test(
  'a debounced task that is overdue at the restore runs once, with the new input',
  story(async (t, cluster) => {
    const { client } = cluster;
    const inputs = await startRecorder(cluster);
    const debounce = { delay: '1s', unique: { key: 'k', onConflict: 'coalesce' } } as const;
    await client.submit('echo', 'old', debounce);

    await cluster.restore(await cluster.backUp(), 5000);
    await client.submit('echo', 'new', debounce);
    await client.cluster.resume();
    await cluster.until('the end', () => cluster.replica.state.tasks.size === 0);
    t.same(inputs, ['new']);
  }),
);

t.test(
  'a caller whose task is lost gets an error, and not the result of another task',
  story(async (t, cluster) => {
    const { client } = cluster;
    await startRecorder(cluster);
    const backup = await cluster.backUp();
    const lost = client.run('echo', 'lost', { delay: '1m' }).catch((error) => error.code);
    await cluster.advance(2000);

    await cluster.restore(backup);
    await client.cluster.resume();
    t.equal(await client.run('echo', 'other'), 'other');
    t.equal(await lost, 'taskNotFound');
  }),
);

t.test(
  'a throttle, a delay and the pause of a queue outlast a restore',
  story(async (t, cluster) => {
    const { client } = cluster;
    const inputs = await startRecorder(cluster);
    const unique = { key: 'k', onConflict: 'ignore', ttl: '1h' } as const;
    await client.run('echo', 'first', { id: 'first', unique });
    await client.deleteTask('first');
    await client.queues.pause('held');
    await client.submit('echo', 'paused', { queue: 'held' });
    await client.submit('echo', 'delayed', { delay: '1h' });

    await cluster.restore(await cluster.backUp());
    await client.cluster.resume();
    await client.submit('echo', 'throttled', { unique });
    await client.run('echo', 'last');
    t.same(inputs, ['first', 'last']);
  }),
);

t.test(
  'the holder of a lock in the backup starts only after the later holder has stopped',
  story(async (t, cluster) => {
    const { client, exclusive } = cluster;
    const isRunning = (id: string) => [...exclusive.running].some(({ taskId }) => taskId === id);
    const lock = { unique: { key: 'lock' }, maxAttempts: 3 };
    await cluster.startWorker();
    await client.submit({ ...exclusiveProgram('lock', 500, 5000), ...lock, id: 'a' });
    await cluster.until('the start of a', () => isRunning('a'));
    const backup = await cluster.backUp();

    await client.waitFor('a');
    await client.submit({ ...exclusiveProgram('lock', 1e6, 5000), ...lock, id: 'b' });
    await cluster.until('the start of b', () => isRunning('b'));
    cluster.network.cutBoth('m1', 'w1');

    await cluster.restore(backup, 100);
    await cluster.startWorker({}, 'w2');
    await client.cluster.resume();
    t.ok(isRunning('b'), 'b has outlived the restore');
    await cluster.until('the second start of a', () => isRunning('a'));
    t.notOk(isRunning('b'));
  }),
);

// The pause lasts a little over 14 s, so it covers the runs at 4, 8 and 12 s.
for (const { options, submitted, missedRuns } of [
  { options: { catchUp: 'latest' }, submitted: 1, missedRuns: 2 },
  { options: { catchUp: 'all' }, submitted: 3, missedRuns: 0 },
  { options: { startWithin: '1s' }, submitted: 0, missedRuns: 3 },
] as const)
  t.test(
    `the pause after a restore is downtime for a schedule with ${JSON.stringify(options)}`,
    story(async (t, cluster) => {
      const { client } = cluster;
      await client.schedules.upsert('s', {
        every: '4s',
        ...options,
        task: { name: 'echo', input: null },
      });

      await cluster.restore(await cluster.backUp(), 100);
      await cluster.advance(7000);
      await cluster.restart();
      await cluster.advance(7000);
      t.same(await client.listTasks(), []);

      await client.cluster.resume();
      await cluster.advance(200);
      t.match(await client.schedules.get('s'), { submitted, missedRuns });
    }),
  );

t.test(
  'a schedule never catches up on its own pause within the pause after a restore',
  story(async (t, cluster) => {
    const { client } = cluster;
    await client.schedules.upsert('s', {
      every: '2s',
      catchUp: 'all',
      task: { name: 'echo', input: null },
    });
    await client.schedules.pause('s');
    await cluster.restore(await cluster.backUp(), 100);
    await cluster.advance(4500);

    await client.schedules.resume('s');
    await client.cluster.resume();
    await cluster.advance(200);
    // The runs at 2 s and 4 s are skipped.
    t.match(await client.schedules.get('s'), { submitted: 0, skipped: 2 });
  }),
);

t.test(
  'a schedule goes on submitting during an ordinary pause',
  story(async (t, cluster) => {
    await cluster.client.cluster.pause();
    await cluster.client.schedules.upsert('s', {
      every: '1s',
      task: { name: 'echo', input: null },
    });
    await cluster.advance(3500);
    t.match(await cluster.client.schedules.get('s'), { submitted: 3 });
  }),
);

/** The saga of docs/guides/steps.md. Its seat is paid for after the backup. */
async function playSaga(cluster: TimelineCluster): Promise<{ backup: SimBackup; calls: string[] }> {
  const calls: string[] = [];
  await cluster.startWorker({
    async reserve(_: unknown, { step, waitForSignal, nonCancellable }: HandlerContext) {
      await step('hold', () => calls.push('hold'));
      try {
        await waitForSignal('paid', { timeout: '5s' });
      } catch (error) {
        await nonCancellable(() => step('release', () => calls.push('release')));
        throw error;
      }
    },
  });
  await cluster.client.submit('reserve', null, { id: 'seat' });
  await cluster.advance(2000);
  const backup = await cluster.backUp();

  await cluster.client.signal('seat', 'paid');
  await cluster.client.waitFor('seat');
  return { backup, calls };
}

const REMEDIES = {
  'sends the signal again': ({ client }) => client.signal('seat', 'paid'),
  'cancels with force': ({ client }) => client.cancel('seat', { force: true }),
  'cancels without force': ({ client }) => client.cancel('seat'),
  'does nothing': async () => {},
} satisfies Record<string, (cluster: TimelineCluster) => Promise<unknown>>;

for (const [remedy, state, expectedCalls] of [
  ['sends the signal again', 'succeeded', ['hold']],
  ['cancels with force', 'cancelled', ['hold']],
  ['cancels without force', 'cancelled', ['hold', 'release']],
  ['does nothing', 'failed', ['hold', 'release']],
] as const)
  t.test(
    `a saga is restored after its timeout, and the operator ${remedy}`,
    story(async (t, cluster) => {
      const { backup, calls } = await playSaga(cluster);
      await cluster.restore(backup);
      await cluster.advance(4000);

      const { revision } = cluster.replica.state;
      await cluster.advance(1000);
      t.ok(cluster.replica.state.revision <= revision + 1, 'an overdue wait does not fill the log');

      await REMEDIES[remedy](cluster);
      await cluster.client.cluster.resume();
      t.match(await cluster.client.waitFor('seat'), { state });
      t.same(calls, expectedCalls);
    }),
  );

t.test(
  'a restore counts the tasks that run at most once, and they can be listed',
  story(async (t, cluster) => {
    const { client } = cluster;
    const listIds = async (filter: object) =>
      (await client.listTasks(filter)).map(({ id }) => id).sort();
    await startRecorder(cluster);
    await client.run('echo', null, { id: 'done', maxAttempts: 1 });
    await client.submit({ ...exclusiveProgram('k', 1e6, 5000), id: 'exclusive', maxAttempts: 1 });
    // No worker has the handler `absent`. Of each three tasks, only the first may never run twice.
    for (const [id, handler] of [
      ['running', 'hang'],
      ['pending', 'absent'],
    ] as const) {
      await client.submit(handler, null, { id, maxAttempts: 1 });
      await client.submit(handler, null, { id: `${id}-lossy`, maxAttempts: 1, maxLostAttempts: 3 });
      await client.submit(handler, null, { id: `${id}-retried`, maxAttempts: 2 });
    }
    await cluster.advance(500);

    const { atMostOnce } = await cluster.restore(await cluster.backUp());
    t.same(atMostOnce, { pending: 1, running: 2 });
    t.same(await listIds({ atMostOnce: true, state: 'pending' }), ['pending']);
    t.same(await listIds({ atMostOnce: true, text: RESTORE_REASON }), ['exclusive', 'running']);
    t.same(await listIds({ atMostOnce: false, handler: 'hang' }), [
      'running-lossy',
      'running-retried',
    ]);
    t.match(await client.getTask('running'), { state: 'failed' });
  }),
);
