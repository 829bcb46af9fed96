/**
 * Workflows and arrays through the SDK and the API.
 *
 * The member `a` of the workflow `w` has the id `w:a`. Without an id of its own, a member is named
 * after its handler and position, as in `w:work-2`. Element 3 of the array `a` is `a:3`.
 *
 * The handlers are:
 * - `work` adds its task's id to `started`, and the second of its start to `seconds`. It sleeps for
 *   `input.sleep`, fails if its id is in `failing`, and otherwise returns `input.value`.
 * - `square` returns the square of its array index.
 * - `results` returns the results of its dependencies, and `sum` adds their values.
 * - `split(n)` submits a workflow that sums the numbers from 0 to n - 1.
 */
import { TaskFailedError, type WorkflowTask } from '../../../src/index.ts';
import t from '../../support/exact-tap.ts';
import { containing } from '../../support/pattern.ts';
import { START, start } from '../../support/sdk/workflow-cluster.ts';

const work = { type: 'handler', name: 'work' } as const;

const collect = async <Item>(items: AsyncIterable<Item>): Promise<Item[]> => {
  const all: Item[] = [];
  for await (const item of items) all.push(item);
  return all;
};

t.test('a diamond runs each task once, without a timer, and passes results on', async (t) => {
  const { client, started, seconds } = await start(t);
  const build = () => {
    const flow = client.workflow('w', { labels: { team: 'a' } });
    const top = flow.add('work', undefined, { id: 'top' });
    const sides = [1, 2].map((value) => flow.add('work', { value }, { dependsOn: [top] }));
    return { flow, sum: flow.add('sum', undefined, { dependsOn: sides }) };
  };
  const { flow, sum } = build();

  t.match(await flow.submit(), { id: 'w', size: 4, existing: false });
  const total: number = (await sum.result()).total;
  t.equal(total, 3);
  t.match(await flow.wait(), { state: 'succeeded', counts: { succeeded: 4, pending: 0 } });

  // Submitting the same graph again runs nothing.
  t.match(await build().flow.submit(), { existing: true });
  t.strictSame(started, ['w:top', 'w:work-2', 'w:work-3']);
  t.strictSame(Object.values(seconds), [0, 0, 0]);

  // Another graph cannot take the id, and a submitted graph cannot grow.
  const other = build().flow;
  other.add('work');
  await t.rejects(other.submit(), { code: 'taskConflict' });
  // @ts-expect-error: the input has a wrong type
  t.throws(() => flow.add('split', 'three'), /cannot grow/);

  // The lists and the events show the finished workflow.
  t.match((await collect(client.workflows.listTasks('w'))).at(-1), {
    id: 'w:sum-4',
    dependsOn: [{ id: 'w:work-2', on: 'succeeded' }, { id: 'w:work-3' }],
    nodeId: 'worker-1',
    finishedAt: START,
  });

  t.match(await collect(client.workflows.list({ label: 'team=a' })), [{ id: 'w' }]);
  const events = await collect(client.events({ since: 0, follow: false, types: ['workflow'] }));
  t.strictSame(
    events.map(({ type }) => type),
    ['workflow.pending', 'workflow.succeeded'],
  );
});

t.test('a rejected graph stores nothing', async (t) => {
  const { client } = await start(t);
  for (const id of ['gone', 'w:taken']) await client.run('work', undefined, { id });
  await client.deleteTask('gone');
  await client.queues.upsert('small', { maxPending: 1 });
  const task = (id: string, more: object = {}) => ({ id, run: work, ...more });
  const array = { from: 1, to: 60_000 };
  // If each of these depends on all before it, that makes 450 × 449 / 2 = 101,025 dependencies.
  const names = Array.from({ length: 450 }, (_, index) => `n${index}`);

  for (const [tasks, code, message] of [
    [
      [
        task('a', { dependsOn: ['b'] }),
        task('b', { dependsOn: ['c'] }),
        task('c', { dependsOn: ['b'] }),
      ],
      'invalidRequest',
      /cycle: b -> c -> b$/,
    ],
    [[task('a', { dependsOn: ['a'] })], 'invalidRequest', /cycle: a -> a$/],
    [[task('a', { dependsOn: ['gone'] })], 'dependencyNotFound', /w:a depends on gone/],
    [[task('a', { dependsOn: ['w'] })], 'dependencyNotFound', /depends on w,/],
    [[task('first')], 'invalidRequest', /two tasks are named first/],
    [[task('taken')], 'taskConflict', /w:taken/],
    [[task('a', { failFast: true })], 'invalidRequest', /for an array or a whole workflow/],
    [[task('a', { deadline: 1e12 })], 'deadlineExceeded', /w:a/],
    [[task('a', { queue: 'small' }), task('b', { queue: 'small' })], 'queueFull', /small/],
    [[task('a', { array }), task('b', { array })], 'invalidRequest', /120000 elements/],
    [[task('a'.repeat(126), { array })], 'invalidRequest', /longer than 128/],
    [
      names.map((id, index) => task(id, { dependsOn: names.slice(0, index) })),
      'invalidRequest',
      /101025 dependencies/,
    ],
    [Array.from({ length: 20_000 }, (_, index) => task(`n${index}`)), 'invalidRequest', /20000/],
  ] as const)
    await t.rejects(client.workflows.submit({ id: 'w', tasks: [task('first'), ...tasks] }), {
      code,
      message,
    });

  await t.rejects(client.submit('work', undefined, { dependsOn: ['gone'] }), {
    code: 'dependencyNotFound',
  });

  await client.run('work', undefined, { id: 'a:3' });
  await t.rejects(client.submit('work', undefined, { id: 'a', array: { from: 1, to: 5 } }), {
    message: /a:3 exists/,
  });

  t.strictSame(
    (await client.listTasks()).map(({ id }) => id),
    ['a:3', 'w:taken'],
  );
});

t.test('an end passes down the graph by the conditions, and names its cause', async (t) => {
  const { client, started, failing } = await start(t);
  failing.add('w:bad');
  const flow = client.workflow('w');
  const add = (id: string, ...dependsOn: (string | { id: string; on: 'failed' | 'finished' })[]) =>
    flow.add('work', undefined, {
      id,
      dependsOn: dependsOn.map((dependency) =>
        typeof dependency === 'string' ? dependency : { task: dependency.id, on: dependency.on },
      ),
    });

  add('bad');
  add('good');
  flow.add('work', undefined, { id: 'held', delay: '1h' });
  add('child', 'bad');
  const grandchild = add('grandchild', 'child', 'good');
  add('alarm', { id: 'child', on: 'failed' });
  add('no-alarm', { id: 'good', on: 'failed' });
  add('after-no-alarm', 'no-alarm');
  add('cleanup', { id: 'grandchild', on: 'finished' }, { id: 'no-alarm', on: 'finished' });
  add('after-held', 'held');
  await flow.submit();

  await client.waitFor('w:cleanup');
  await client.deleteTask('w:bad');
  await client.cancel('w:held');

  t.match(await flow.wait(), {
    state: 'failed',
    causedBy: 'w:bad',
    // Succeeded: good, alarm, cleanup. Failed: bad, child, grandchild. Cancelled: held, after-held.
    // Skipped: no-alarm, after-no-alarm.
    counts: { succeeded: 3, failed: 3, cancelled: 2, skipped: 2 },
  });
  t.strictSame(started.sort(), ['w:alarm', 'w:bad', 'w:cleanup', 'w:good']);

  const error = await grandchild.result().catch((thrown: unknown) => thrown);
  t.ok(error instanceof TaskFailedError);
  t.match(error, {
    code: 'dependencyFailed',
    message: /w:child has failed because of task w:bad/,
    task: { causedBy: 'w:bad' },
  });
  t.match(await client.getTask('w:after-held'), { state: 'cancelled', causedBy: 'w:held' });

  await flow.retry();
  await client.cancel('w:held');
  t.match(
    await flow.wait(),
    { notRetried: 1, counts: { failed: 3 } },
    'a deleted task has no input to run with',
  );
});

t.test('a workflow whose failure handler is not needed succeeds', async (t) => {
  const { client } = await start(t);
  const flow = client.workflow();
  flow.add('work', undefined, { dependsOn: [{ task: flow.add('work'), on: 'failed' }] });

  await flow.submit();
  t.match(await flow.wait(), { state: 'succeeded', counts: { succeeded: 1, skipped: 1 } });
});

t.test(
  'results outlive deletes, purges and retention for as long as they are needed',
  async (t) => {
    const { cluster, client } = await start(t);
    for (const queue of ['work', 'square'])
      await client.queues.upsert(queue, { retention: { succeeded: 0 } });
    await client.submit('work', { value: 5 }, { id: 'b', delay: '1s' });
    await client.submit('square', undefined, { id: 'array', array: { from: 2, to: 3 } });
    await client.submit('work', undefined, { id: 'unwanted' });
    const dependsOn = ['b', 'array', { id: 'unwanted', results: false }];
    await client.submit('results', undefined, { id: 'reader', dependsOn, delay: '3h' });
    await cluster.advance('2s');

    await client.deleteTask('b');
    await client.purgeTasks(0, { kind: 'workflow' });
    await cluster.advance('2h');

    for (const id of ['b', 'array', 'array:2'])
      await t.rejects(client.getTask(id), { code: 'taskNotFound' });
    await t.rejects(client.submit('work', { value: 6 }, { id: 'b' }), { code: 'taskConflict' });

    await cluster.advance('3h');
    t.match((await client.getTask('reader')).result?.value, [
      { id: 'b', state: 'succeeded', value: 5 },
      { id: 'array:2', value: 4 },
      { id: 'array:3', value: 9 },
    ]);
    t.notMatch(JSON.stringify((await client.getTask('reader')).result), containing('unwanted'));

    for (const id of ['b', 'array:2'])
      t.equal(await client.run('work', { value: 6 }, { id }), 6, 'then they are gone');
  },
);

t.test('a sum does not leave out a result that was purged before its submit', async (t) => {
  const { client } = await start(t);
  await client.submit('square', undefined, { id: 'array', array: { from: 2, to: 3 } });
  await client.waitFor('array');

  await client.deleteTask('array:2');
  await t.rejects(client.run('sum', undefined, { dependsOn: ['array'] }), { code: 'resultPurged' });
});

t.test('the retry of an error group also runs what ended because of it', async (t) => {
  const { client, failing } = await start(t);
  failing.add('flow:a');
  const tasks = [
    { id: 'a', run: work },
    { id: 'b', run: work, dependsOn: ['a'] },
  ];
  await client.workflows.submit({ id: 'flow', tasks });
  t.equal((await client.waitFor('flow')).state, 'failed');

  const { groups } = await client.getErrorGroups();
  t.match(groups, [{ ids: ['flow:a'] }]);

  failing.clear();
  await client.retryTasks({ fingerprint: groups[0]?.fingerprint as string }, { dependents: true });
  t.equal((await client.waitFor('flow')).state, 'succeeded');
});

for (const order of ['abc', 'cba', 'bca'])
  t.test(`failed tasks that are retried in the order ${order} wait for each other`, async (t) => {
    const { cluster, client, started, failing, statesOf } = await start(t);
    failing.add('a');
    await client.submitMany([
      { id: 'a', run: { ...work, input: { sleep: '5m' } } },
      { id: 'b', run: work, dependsOn: ['a'] },
      { id: 'c', run: work, dependsOn: ['b'] },
    ]);
    await cluster.advance('6m');
    t.strictSame(await statesOf('a', 'b', 'c'), ['failed', 'failed', 'failed']);

    failing.clear();
    for (const id of order) await client.retry(id);
    await cluster.advance('6m');
    t.strictSame(await statesOf('a', 'b', 'c'), ['succeeded', 'succeeded', 'succeeded']);
    t.strictSame(started, ['a', 'a', 'b', 'c']);
  });

t.test('retry reports what ended because of a task, and can include it', async (t) => {
  const { cluster, client, failing, statesOf } = await start(t);
  failing.add('a');
  await client.submitMany([
    { id: 'a', run: work },
    { id: 'b', run: work, dependsOn: ['a'] },
    { id: 'c', run: work, dependsOn: ['b'], array: { from: 1, to: 1 } },
  ]);
  await client.waitFor('c');

  // A retried task waits for a minute, in case its failed dependency is retried too.
  await client.retry('b');
  t.match((await client.explain('b')).unblock, ['Retry the dependency: quorate retry a.']);
  await cluster.advance('61s');
  t.strictSame(await statesOf('b'), ['failed'], 'alone, it does not wait for ever');

  failing.clear();
  t.strictSame((await client.retry('a')).dependents?.sort(), ['b', 'c:1']);
  await client.waitFor('a');
  t.strictSame(await statesOf('b', 'c'), ['failed', 'failed']);

  await client.retry('a', { dependents: true });
  t.match(await client.waitFor('c'), { state: 'succeeded' });
});

t.test(
  'the retry of a workflow reruns only what did not succeed, even if that was purged',
  async (t) => {
    const { cluster, client, started, failing } = await start(t);
    failing.add('w:parts:2');
    await client.queues.upsert('work', { retention: { succeeded: 0, failed: 0 } });
    const flow = client.workflow('w');
    const first = flow.add('work', { value: 10 }, { id: 'first', queue: 'kept' });
    const parts = flow.add(
      'work',
      { value: 1 },
      { id: 'parts', array: { from: 1, to: 3 }, dependsOn: [first] },
    );
    const sum = flow.add('sum', undefined, { dependsOn: [first, parts] });
    await flow.submit();

    t.match(await flow.wait(), { state: 'failed', causedBy: 'w:parts:2' });
    await cluster.advance('3h');
    await t.rejects(client.getTask('w:parts:2'), { code: 'taskNotFound' });

    failing.clear();
    await flow.retry();
    t.strictSame(await sum.result(), { total: 13 });
    t.strictSame(started, ['w:first', 'w:parts:1', 'w:parts:2', 'w:parts:3', 'w:parts:2']);
    t.match(await flow.wait(), {
      state: 'succeeded',
      causedBy: null,
      counts: { succeeded: 3, failed: 0 },
    });

    await client.deleteTask('w');
    t.strictSame(await client.listTasks(), [], 'its tasks are deleted with it');
  },
);

t.test('an array counts cancelled elements, and succeeds when retried ones do', async (t) => {
  const { cluster, client, seconds, failing } = await start(t);
  failing.add('a:1');
  await client.submit(
    'work',
    { sleep: '1s' },
    { id: 'a', array: { from: 1, to: 5, maxParallel: 2 } },
  );
  await cluster.advance(0);

  t.match(await client.workflows.get('a'), {
    state: 'running',
    counts: { running: 2, pending: 3 },
  });
  t.match(await client.explain('a:5'), {
    summary: /at most 2 .* task a:1: Running/,
    pendingReason: 'dependency',
  });

  await client.cancel('a:4');
  await cluster.advance('5s');
  t.strictSame(seconds, { 'a:1': 0, 'a:2': 0, 'a:3': 1, 'a:5': 1 });
  t.match(await client.workflows.get('a'), {
    state: 'failed',
    size: 5,
    counts: { succeeded: 3, failed: 1, cancelled: 1 },
  });

  failing.clear();
  // Each pair is the element to retry, and the state of the whole array afterwards.
  for (const [id, state] of [
    ['a:1', 'cancelled'],
    ['a:4', 'succeeded'],
  ] as const) {
    await client.retry(id);
    t.match(await client.workflows.get('a'), { state: 'running', finishedAt: null });
    await cluster.advance('2s');
    t.match(await client.workflows.get('a'), { state });
  }
});

t.test('a delay passes while the dependency runs', async (t) => {
  const { cluster, client, seconds } = await start(t);
  await client.submit('work', { sleep: '3s' }, { id: 'a' });
  await client.submit('work', undefined, { id: 'short', dependsOn: ['a'], delay: '2s' });
  await client.submit('work', undefined, { id: 'long', dependsOn: ['a'], delay: '4s' });

  await cluster.advance('5s');
  t.strictSame(seconds, { a: 0, short: 3, long: 4 });
});

t.test('an element cannot depend on its twin in another array', async (t) => {
  const { client } = await start(t);
  const array = { from: 1, to: 3 };
  const tasks = [
    { id: 'a', run: work, array },
    { id: 'b', run: work, array, dependsOn: ['a:1'] },
  ];
  await t.rejects(client.workflows.submit({ tasks }), { code: 'dependencyNotFound' });
});

t.test('a member stays in its graph, and ends as the holder of its key does', async (t) => {
  const { cluster, client, started } = await start(t);
  const unique = { key: 'k', onConflict: 'ignore' } as const;
  await client.submit('work', { value: 7 }, { id: 'holder', unique, delay: '3s' });

  const flow = client.workflow('w');
  const first = flow.add('work', { sleep: '1s' }, { id: 'first' });
  const shared = flow.add('work', { value: 8 }, { id: 'shared', unique, dependsOn: [first] });
  const sum = flow.add('sum', undefined, { dependsOn: [shared] });
  t.match(await flow.submit(), { size: 3 });

  await cluster.advance('2s');
  t.match(await client.explain('w:shared'), {
    summary: /will end with the same outcome/,
    waitsFor: ['holder'],
  });

  await cluster.advance('1s');
  t.strictSame(
    [await shared.result(), await sum.result(), started],
    [7, { total: 7 }, ['w:first', 'holder']],
  );
  t.equal((await client.getTask('w:shared')).joined, 'holder');
});

t.test('a large result that a member has shared outlives its holder', async (t) => {
  const { cluster, client } = await start(t);
  const unique = { key: 'k', onConflict: 'ignore' } as const;
  const value = 'large '.repeat(20_000);
  await client.submit('work', { value }, { id: 'holder', unique, delay: '1s' });
  const flow = client.workflow('w');
  const shared = flow.add('work', undefined, { unique });
  await flow.submit();
  await cluster.advance('1s');

  await client.deleteTask('holder');
  t.equal(await shared.result(), value);
});

t.test('a cancel stops running tasks first, and explain follows the chain', async (t) => {
  const { cluster, client, statesOf } = await start(t);
  await client.queues.pause('paused');
  const flow = client.workflow('w');
  flow.add('work', { sleep: '10s' }, { id: 'slow' });
  let last = flow.add('work', undefined, { id: 'root', queue: 'paused' });
  for (let count = 0; count < 20; count++)
    last = flow.add('work', undefined, { dependsOn: [last] });
  await flow.submit();
  await client.submit('work', undefined, { id: 'after', dependsOn: ['w'] });

  const { summary, unblock, waitsFor } = await client.explain(last.id);
  t.match(summary, /held up by task w:root, through 19 more: .*paused/);
  // `waitsFor` is shortened to ten tasks, and still ends with the root cause.
  t.match(
    [unblock[0], waitsFor?.length, waitsFor?.at(-1)],
    [/For task w:root: .*resume/, 10, 'w:root'],
  );

  await cluster.advance(0);
  await flow.cancel({ reason: 'enough' });
  t.match(await flow.get(), {
    state: 'running',
    cancelRequested: true,
    counts: { cancelled: 21, running: 1 },
  });
  await t.rejects(client.retry('w:root'), { code: 'retryRejected' });

  await cluster.advance('11s');
  t.match(await flow.get(), { state: 'cancelled', error: /enough/, counts: { cancelled: 22 } });
  t.strictSame(await statesOf('after'), ['cancelled']);
});

t.test('a handler submits a fan-out of its own, once, although it runs twice', async (t) => {
  const { cluster, client, started } = await start(t);
  cluster.loseWorkerAfter('split');
  await client.submit('split', 4, { id: 'job' });
  await cluster.advance('1m');

  t.match(await client.getTask('job'), { attempt: 2, result: { value: 'job:parts' } });
  t.strictSame((await client.getTask('job:parts:sum')).result?.value, { total: 6 });
  t.equal(started.length, 4);
});

t.test('the graph collapses a fan-out and an array, and names what has failed', async (t) => {
  const { cluster, client, failing } = await start(t);
  failing.add('w:part-7').add('w:rows:3');
  const parts = Array.from({ length: 10 }, (_, index) => `part-${index}`);
  await client.workflows.submit({
    id: 'w',
    tasks: [
      { id: 'split', run: { ...work, input: { sleep: '5s' } } },
      ...parts.map((id) => ({ id, run: work, dependsOn: ['split'] })),
      { id: 'rows', run: work, array: { from: 1, to: 4 }, delay: '8s', dependsOn: ['split'] },
      { id: 'join', run: work, dependsOn: [...parts, 'rows'] },
      { id: 'alarm', run: work, dependsOn: [{ id: 'join', on: 'failed' }] },
    ],
  });

  const collectIds = async (items: AsyncIterable<{ id: string }>) =>
    (await collect(items)).map(({ id }) => id);
  t.match((await client.workflows.getGraph('w')).stages.at(-1), { readyAt: null, startedAt: null });
  t.strictSame(await collectIds(client.workflows.list({ state: 'pending' })), ['w:rows']);
  t.strictSame(await collectIds(client.workflows.list({ state: 'running' })), ['w']);

  await cluster.advance('10s');
  const at = (seconds: number) => START + seconds * 1000;
  const { stages } = await client.workflows.getGraph('w');
  t.match(stages, [
    { id: 'w:split', type: 'task', readyAt: at(0), startedAt: at(0), finishedAt: at(5) },
    {
      id: 'w:part-0',
      lastId: 'w:part-9',
      type: 'group',
      size: 10,
      counts: { failed: 1, succeeded: 9 },
      failedTask: 'w:part-7',
    },
    {
      id: 'w:rows',
      type: 'array',
      counts: { failed: 1, succeeded: 3 },
      failedTask: 'w:rows:3',
      readyAt: at(5),
      startedAt: at(8),
    },
    { id: 'w:join', counts: { failed: 1 }, failedTask: null, startedAt: null },
    { id: 'w:alarm', counts: { succeeded: 1 }, dependsOn: [{ id: 'w:join', on: 'failed' }] },
  ]);
  t.strictSame(
    stages[3]?.dependsOn.map(({ id }) => id),
    ['w:part-0', 'w:rows'],
  );

  t.strictSame(
    await collectIds(client.workflows.listTasks('w', { stage: 'w:part-0', state: 'failed' })),
    ['w:part-7'],
  );
  t.strictSame(await collectIds(client.workflows.listTasks('w:rows', { state: 'failed' })), [
    'w:rows:3',
  ]);
  await t.rejects(
    collectIds(client.workflows.listTasks('w', { stage: 'w:part-1' })),
    /has no stage w:part-1/,
  );
  t.strictSame(await collectIds(client.workflows.list({ state: 'succeeded' })), []);
});

t.test('the graph of a large workflow is reused for a while, but not after its end', async (t) => {
  const { cluster, client } = await start(t);
  const tasks = Array.from({ length: 600 }, (_, index) => ({
    id: `t${index}`,
    run: work,
    delay: '1h',
  }));
  await client.workflows.submit({ id: 'w', tasks });
  const countCancelled = async () =>
    (await client.workflows.getGraph('w')).stages[0]?.counts.cancelled;
  t.equal(await countCancelled(), 0);

  await client.cancel('w:t1');
  t.equal(await countCancelled(), 0);

  await cluster.advance('1s');
  t.equal(await countCancelled(), 1);

  await client.cancel('w');
  t.equal(await countCancelled(), 600);
});

t.test('results and lists come in pages', async (t) => {
  const { client } = await start(t);
  await client.submit('square', undefined, { id: 'a', array: { from: 1, to: 1100 } });

  // The squares of 2 and 3, and the formula for the sum of the squares from 1 to 1,100.
  t.strictSame(await client.run('sum', undefined, { dependsOn: ['a:2', 'a', 'a:3'] }), {
    total: 4 + (1100 * 1101 * 2201) / 6 + 9,
  });

  const tasks: WorkflowTask[] = await collect(client.workflows.listTasks('a'));
  t.ok(tasks.length === 1100 && tasks.every(({ id }, index) => id === `a:${index + 1}`));
});

t.test('schedules start workflows and arrays, and overlap applies to a whole run', async (t) => {
  const { cluster, client, started } = await start(t);
  const flow = client.workflow();
  flow.add('work', undefined, {
    id: 'b',
    dependsOn: [flow.add('work', { sleep: '150s' }, { id: 'a' })],
  });

  const schedule = { id: 'skip', every: '1m', overlap: 'skip', workflow: flow.definition } as const;
  const { revision, workflow } = await client.schedules.upsert(schedule.id, schedule);
  t.strictSame(
    [workflow, (await client.schedules.upsert(schedule.id, schedule)).revision],
    [{ tasks: ['a', 'b'] }, revision],
  );

  await t.rejects(client.schedules.upsert(schedule.id, { ...schedule, startWithin: '1m' }), {
    code: 'invalidRequest',
  });
  await t.rejects(client.schedules.upsert(schedule.id, { ...schedule, task: { run: work } }), {
    code: 'invalidRequest',
  });

  const array = { from: 1, to: 2 };
  await client.schedules.upsert('replace', {
    every: '1m',
    overlap: 'replace',
    task: { name: 'work', input: { sleep: '150s' }, array },
  });

  // Each schedule is due three times in this period, and one run takes 150 s.
  await cluster.advance('230s');
  t.match(await client.schedules.get('skip'), {
    recentOutcomes: ['overlap', 'overlap', 'succeeded'],
  });
  t.match(await client.schedules.get('replace'), {
    recentOutcomes: ['cancelled', 'cancelled'],
    task: { array },
  });
  t.equal(started.filter((id) => id.startsWith('replace')).length, 4, 'the second run never began');

  for (const id of ['skip', 'replace']) await client.schedules.delete(id);
  await cluster.advance('200s');
});

t.test('middleware sees each task of a workflow, and can stop the whole submit', async (t) => {
  const { cluster } = await start(t);
  const seen: string[] = [];
  const client = cluster.createClient({
    middleware: [
      async (task, next) => {
        if (task.priority === 1) throw new Error('not this one');
        const result = await next({ ...task, headers: { via: 'middleware' } });
        seen.push(result.id);
        return result;
      },
    ],
  });
  const tasks = [
    { id: 'a', run: work },
    { id: 'b', run: work, dependsOn: ['a'] },
  ];

  await t.rejects(
    client.workflows.submit({ id: 'w', tasks: [...tasks, { id: 'c', run: work, priority: 1 }] }),
    /not this/,
  );

  await client.workflows.submit({ id: 'w', tasks });
  t.strictSame(
    [seen, (await client.waitFor('w:b')).headers],
    [['w:a', 'w:b'], { via: 'middleware' }],
  );
});

t.test('a retry that could block an ordered group for ever is rejected', async (t) => {
  const { client, failing } = await start(t);
  failing.add('a');
  await client.queues.upsert('work', { ordered: true });
  await client.submit('work', undefined, { id: 'a', group: 'g' });
  await client.submit('work', undefined, {
    group: 'g',
    delay: '1h',
    dependsOn: [{ id: 'a', on: 'finished' }],
  });
  await client.waitFor('a');

  await t.rejects(client.retry('a'), { code: 'retryRejected' });
});

t.test('an array keeps its place in an ordered group, also in a retry', async (t) => {
  const { client, failing, started } = await start(t);
  await client.queues.upsert('work', { ordered: true });
  const array = (id: string, to: number) => ({ id, run: work, group: 'g', array: { from: 1, to } });
  const tasks = [array('a', 2), { id: 'b', run: work, group: 'g', dependsOn: ['a'] }];

  failing.add('w:a:1');
  await client.workflows.submit({ id: 'w', tasks });
  t.match(await client.workflows.get('w', { wait: '10s' }), { state: 'failed' });

  failing.clear();
  await client.retry('w');
  t.match(await client.workflows.get('w', { wait: '10s' }), { state: 'succeeded' });
  t.strictSame(started, ['w:a:1', 'w:a:2', 'w:a:1', 'w:b']);
});

t.test('a submit with more than 1,000 elements in ordered groups is refused', async (t) => {
  const { client } = await start(t);
  await client.queues.upsert('work', { ordered: true });
  const array = (id: string, to: number) => ({ id, run: work, group: 'g', array: { from: 1, to } });

  await t.rejects(client.submit(array('x', 1001)), /in ordered groups/);
  await t.rejects(
    client.workflows.submit({ tasks: [array('x', 600), array('y', 600)] }),
    /in ordered groups/,
  );
});

t.test('a scheduled workflow cannot have a time that only one run could meet', async (t) => {
  const { client } = await start(t);
  const workflow = { tasks: [{ id: 'a', run: work, deadline: START + 60_000 }] };
  await t.rejects(client.schedules.upsert('s', { every: '1h', workflow }), /a has deadline/);
});
