/**
 * Schedules, keys and locks that are used more than once. Other job queues get these cases wrong.
 *
 * `story` gives each test a cluster with one manager, m1, in virtual time. `startRecorder` starts a
 * worker with the handlers `echo`, `fail` and `hang`, and returns the growing list of their inputs.
 * `exclusiveProgram` takes a key, a running time and a lease.
 */
import t from '../../support/exact-tap.ts';
import { exclusiveProgram } from '../tasks/programs.ts';
import { startRecorder, story } from './story.ts';

for (const [change, input, every] of [
  ['nothing', 'old', '1s'],
  ['its input', 'new', '1s'],
  ['its interval', 'old', '2s'],
] as const)
  t.test(
    `a paused schedule stays paused if it is declared again, and ${change} has changed`,
    story(async (t, cluster) => {
      const { client } = cluster;
      await client.schedules.upsert('s', { every: '1s', task: { name: 'echo', input: 'old' } });
      await client.schedules.pause('s');

      await client.schedules.upsert('s', { every, task: { name: 'echo', input } });
      await cluster.advance(2500);
      t.match(await client.schedules.get('s'), { paused: true, submitted: 0 });
    }),
  );

t.test(
  'a run by hand has the options of its schedule',
  story(async (t, { client }) => {
    const options = {
      queue: 'reports',
      priority: 7,
      maxAttempts: 5,
      timeout: 9000,
      labels: { team: 'a' },
    };
    await client.schedules.upsert('s', {
      every: '1h',
      task: { name: 'echo', input: 'input', ...options },
    });

    const { id: taskId } = await client.schedules.run('s');
    t.match(await client.getTask(taskId), { ...options, run: { input: 'input' } });
  }),
);

t.test(
  'each run of a schedule has its own attempts',
  story(async (t, cluster) => {
    await startRecorder(cluster);
    await cluster.client.schedules.upsert('s', {
      every: '2s',
      task: { name: 'fail', input: null, maxAttempts: 2, backoff: { delay: 0 } },
    });
    await cluster.advance(5500);

    // Two runs, at 2 s and at 4 s, with two attempts each.
    const failed = await cluster.client.listTasks({ state: 'failed' });
    t.same(
      failed.map(({ attempts }) => attempts.length),
      [2, 2],
    );
  }),
);

// Of the bursts 1, 2 and 3, 4, a throttle runs only the very first input, and a debounce the last
// of each.
for (const [name, options, expected] of [
  ['throttle', { unique: { key: 'k', onConflict: 'ignore', ttl: '1h' } }, [1]],
  ['debounce', { unique: { key: 'k', onConflict: 'coalesce' }, delay: 500 }, [2, 4]],
] as const)
  for (const age of [0, '1d'])
    t.test(
      `a ${name} works with a retention of ${age}`,
      story(async (t, cluster) => {
        const { client } = cluster;
        const inputs = await startRecorder(cluster);
        await client.queues.upsert('echo', { retention: { succeeded: age, cancelled: age } });

        for (const input of [1, 2]) await client.submit('echo', input, options);
        // This outlasts the retry window, and a pass of the retention.
        await cluster.advance(10_000);

        for (const input of [3, 4]) await client.submit('echo', input, options);
        await cluster.advance(1000);
        t.same(inputs, expected);
      }),
    );

t.test(
  'a delayed task with a higher priority does not hold up a due task',
  story(async (t, cluster) => {
    await cluster.client.queues.upsert('echo', { concurrency: 1 });
    await cluster.client.submit('echo', 'delayed', { delay: '1h', priority: 9 });
    await cluster.client.submit('echo', 'due');

    const inputs = await startRecorder(cluster);
    await cluster.advance(500);
    t.same(inputs, ['due']);
  }),
);

t.test(
  'a task with a short lease waits for the long lease of the holder of its key',
  story(async (t, cluster) => {
    const { client, exclusive } = cluster;
    const unique = { key: 'lock', onConflict: 'replace' } as const;
    await cluster.startWorker();
    await client.submit({ ...exclusiveProgram('lock', 1e6, 30_000), unique, id: 'long' });
    await cluster.until('the holder', () => exclusive.running.size === 1);
    cluster.network.cutBoth('m1', 'w1');

    await cluster.startWorker({}, 'w2');
    await client.submit({ ...exclusiveProgram('lock', 100, 5000), unique, id: 'short' });
    await cluster.advance(20_000);
    t.same(
      [...exclusive.running].map(({ taskId }) => taskId),
      ['long'],
    );
    t.match(await client.waitFor('short'), { state: 'succeeded' });
  }),
);

t.test(
  'a task keeps its input and gets a higher epoch when it takes its key again',
  story(async (t, cluster) => {
    const { client } = cluster;
    const inputs = await startRecorder(cluster);
    await client.submit('fail', 'data', { id: 'a', unique: { key: 'k' }, maxAttempts: 1 });
    const first = await client.waitFor('a');

    await client.cluster.pause();
    await client.retry('a');
    await client.updateTask('a', { priority: 3 });
    await client.cluster.resume();
    t.ok((await client.waitFor('a')).epoch > first.epoch);
    t.same(inputs, ['data', 'data']);
  }),
);

t.test(
  'two workers in one process that share their handlers run each task once',
  story(async (t, cluster) => {
    const inputs: unknown[] = [];
    const handlers = { work: (input: unknown) => void inputs.push(input) };
    for (const nodeId of ['w1', 'w2']) await cluster.startWorker(handlers, nodeId);

    const letters = [...'abcdefghijkl'];
    await Promise.all(letters.map((letter) => cluster.client.run('work', letter)));
    t.same(inputs.sort(), letters);
    t.equal(new Set((await cluster.client.listTasks()).map(({ nodeId }) => nodeId)).size, 2);
  }),
);
