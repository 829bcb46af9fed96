/**
 * What workflows do when things fail, through the SDK and the API, on `quorate-cluster/testing`.
 *
 * The member `a` of the workflow `w` has the id `w:a`, and element 1 of the array `a` is `a:1`.
 */

import { defineHandlers, type HandlerContext, SkipError } from '../../../../src/index.ts';
import type { WorkflowRequest } from '../../../../src/protocol/schemas/workflows.ts';
import { createTestCluster, type TestCluster } from '../../../../src/testing/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';

/** The time at which the virtual clock starts. */
const START = 2e12;

type Member = Omit<WorkflowRequest['tasks'][number], 'run'> & { readonly seconds?: number };

/**
 * A cluster whose handler takes a member's `seconds`. It then fails if the task's id is in
 * `failing`, and skips the task if the id is in `skipping`.
 */
async function start(t: Test) {
  /** `ID@SECOND` for each attempt. */
  const started: string[] = [];
  const failing = new Set<string>();
  const skipping = new Set<string>();
  const handlers = defineHandlers({
    async work(seconds: number, { taskId, signal }: HandlerContext) {
      started.push(`${taskId}@${(cluster.now() - START) / 1000}`);
      for (let second = 0; second < seconds; second++) await cluster.sleep('1s');
      signal.throwIfAborted();
      if (skipping.has(taskId)) throw new SkipError('nothing has changed');
      if (failing.has(taskId)) throw new Error('as ordered');
      return taskId;
    },
  });

  const cluster = (await createTestCluster({
    handlers,
    now: START,
    handlerWait: '1m',
  })) as unknown as TestCluster;
  t.teardown(() => cluster.close());
  const { client } = cluster;

  const toTask = ({ seconds = 0, ...member }: Member) =>
    ({
      maxAttempts: 1,
      ...member,
      run: { type: 'handler', name: 'work', input: seconds },
    }) as const;
  const submit = (
    id: string,
    members: readonly Member[],
    options: Omit<WorkflowRequest, 'tasks'> = {},
  ) => client.workflows.submit({ id, tasks: members.map(toTask), ...options } as never);

  /** Lets a minute pass. Returns the state of the workflow, followed by that of each member. */
  const statesAfterMinute = async (id: string): Promise<string> => {
    await cluster.advance('1m');
    const states: string[] = [(await client.workflows.get(id)).state];
    for await (const { skipped, allowed, state } of client.workflows.listTasks(id)) {
      if (skipped) states.push('skipped');
      else if (allowed) states.push('allowed');
      else states.push(String(state));
    }
    return states.join(' ');
  };

  return { cluster, client, started, failing, skipping, toTask, submit, statesAfterMinute };
}

const on = (
  id: string,
  condition: 'failed' | 'ranAndFailed' | 'finished' | 'always' | 'succeededOrSkipped',
) => ({ id, on: condition });

/** A member with this key joins the task that holds the key (the "holder") instead of running. */
const SHARED = { key: 'k', onConflict: 'ignore' } as const;

t.test('a member that joins a failing one fails too, with its error', async (t) => {
  const { client, failing, started, submit, statesAfterMinute } = await start(t);
  failing.add('one:a');
  for (const id of ['one', 'two']) await submit(id, [{ id: 'a', seconds: 5, unique: SHARED }]);

  t.equal(await statesAfterMinute('two'), 'failed failed');
  t.match(await client.getTask('two:a'), { joined: 'one:a', result: { error: /as ordered/ } });
  t.strictSame(started, ['one:a@0']);
});

t.test('a member whose holder is cancelled runs itself', async (t) => {
  const { cluster, client, started, submit, statesAfterMinute } = await start(t);
  for (const id of ['one', 'two']) await submit(id, [{ id: 'a', seconds: 2, unique: SHARED }]);
  await cluster.advance('1s');

  await client.cancel('one');
  t.equal(await statesAfterMinute('two'), 'succeeded succeeded');
  t.strictSame(started, ['one:a@0', 'two:a@2']);
});

t.test(
  'a member shares the end of a holder within its ttl, and an array that of an array',
  async (t) => {
    const { client, started, submit, statesAfterMinute } = await start(t);
    const members = [
      { id: 'a', unique: { ...SHARED, ttl: '1h' } },
      {
        id: 'b',
        unique: { ...SHARED, key: 'b', ttl: '1h' },
        array: { from: 1, to: 2 },
        dependsOn: ['a'],
      },
    ];

    for (const id of ['one', 'two']) {
      await submit(id, members);
      t.equal(await statesAfterMinute(id), 'succeeded succeeded succeeded');
    }

    t.strictSame(started, ['one:a@0', 'one:b:1@0', 'one:b:2@0']);
    t.equal((await client.getTask('two:b:2')).result?.value, 'one:b:2');
  },
);

t.test(
  'a member fails on a key that it rejects, or whose holder waits for its workflow',
  async (t) => {
    const { client, toTask, submit, statesAfterMinute } = await start(t);
    await submit('w', [
      { id: 'first', seconds: 1 },
      { id: 'joins', unique: SHARED, dependsOn: ['first'] },
      { id: 'rejects', unique: 'other', dependsOn: ['first'] },
    ]);
    await client.submit(toTask({ id: 'after', unique: SHARED, dependsOn: [on('w', 'finished')] }));
    await client.submit(toTask({ id: 'holder', unique: 'other', seconds: 5 }));

    t.equal(await statesAfterMinute('w'), 'failed succeeded failed failed');
    for (const id of ['w:joins', 'w:rejects'])
      t.equal((await client.getTask(id)).result?.errors[0]?.code, 'uniqueConflict');
    t.equal((await client.getTask('after')).state, 'succeeded');
  },
);

for (const onConflict of ['replace', 'coalesce'] as const)
  t.test(`with ${onConflict} an older member never runs after a newer one`, async (t) => {
    const { client, submit, statesAfterMinute } = await start(t);
    const deploy = { id: 'deploy', unique: { key: 'k', onConflict }, dependsOn: ['test'] };
    await submit('old', [{ id: 'test', seconds: 9 }, deploy]);
    await submit('new', [{ id: 'test', seconds: 1 }, deploy]);

    t.equal(await statesAfterMinute('old'), 'cancelled succeeded cancelled');
    t.equal((await client.getTask('old:deploy')).replacedBy, 'new:deploy');
    t.equal(await statesAfterMinute('new'), 'succeeded succeeded succeeded');
  });

t.test('the retry of an array that was replaced while it waited is a conflict', async (t) => {
  const { cluster, client, toTask } = await start(t);
  const unique = { key: 'k', onConflict: 'replace' } as const;
  for (const id of ['A1', 'A2', 'A3']) {
    await client.submit(toTask({ id, unique, seconds: 4, array: { from: 1, to: 1 } }));
    await cluster.advance('1s');
  }
  await cluster.advance('2s');

  t.equal((await client.workflows.get('A3')).state, 'running');
  for (const id of ['A2', 'A2:1']) await t.rejects(client.retry(id), { code: 'uniqueConflict' });
  await cluster.advance('1m');
});

t.test('explain does not say that a finished workflow never ran, or ran on a node', async (t) => {
  const { cluster, client, failing, submit } = await start(t);
  failing.add('bad:a');
  await submit('good', [{ id: 'a' }]);
  await submit('bad', [{ id: 'a' }]);
  await submit('stopped', [{ id: 'a', delay: '1h' }]);
  await cluster.advance('1m');
  await client.cancel('stopped');
  await cluster.advance('1m');

  t.match(await client.explain('good'), { summary: 'Succeeded.' });
  t.match(await client.explain('bad'), { summary: /^Failed \(.*bad:a/ });
  t.match(await client.explain('stopped'), { summary: /^Cancelled( \(|\.)/ });
});

t.test('a cleanup waits for everything before it, and explain names that', async (t) => {
  const { cluster, client, failing, started, submit, statesAfterMinute } = await start(t);
  failing.add('w:lint');
  await submit('w', [
    { id: 'lint', seconds: 1 },
    { id: 'test', seconds: 5 },
    { id: 'publish', dependsOn: ['lint', 'test'] },
    { id: 'cleanup', dependsOn: [on('publish', 'finished')] },
  ]);

  await cluster.advance('2s');
  t.match(await client.explain('w:cleanup'), {
    summary: /an earlier task that they depend on has not/,
    waitsFor: ['w:test'],
  });

  t.equal(await statesAfterMinute('w'), 'failed failed succeeded failed succeeded');
  t.equal(started.at(-1), 'w:cleanup@5');
});

for (const retried of ['w', 'w:test'])
  t.test(`the retry of ${retried} waits for a running cleanup, and runs it again`, async (t) => {
    const { cluster, client, failing, started, submit, statesAfterMinute } = await start(t);
    failing.add('w:test');
    await submit('w', [
      { id: 'test', seconds: 1 },
      { id: 'alarm', dependsOn: [on('test', 'failed')] },
      { id: 'cleanup', seconds: 5, dependsOn: [on('test', 'finished')] },
      { id: 'summary', dependsOn: ['cleanup'] },
    ]);
    await cluster.advance('2s');

    failing.clear();
    t.equal((await client.retry(retried)).dependents, undefined);
    t.match(await client.explain('w:test'), { waitsFor: ['w:cleanup'] });

    t.equal(await statesAfterMinute('w'), 'succeeded succeeded skipped succeeded succeeded');
    // The first cleanup runs from 1 s to 6 s.
    t.strictSame(started.slice(3), ['w:test@6', 'w:cleanup@7', 'w:summary@12']);
  });

t.test('a workflow is retried long after its queues have dropped its members', async (t) => {
  const { cluster, client, failing, started, submit, statesAfterMinute } = await start(t);
  await client.queues.upsert('brief', { retention: { succeeded: '1m', failed: '1m' } });
  failing.add('w:b');
  await submit('w', [
    { id: 'a', queue: 'brief' },
    { id: 'b', dependsOn: ['a'] },
    { id: 'cleanup', queue: 'brief', dependsOn: [on('b', 'finished')] },
  ]);
  await cluster.advance('5h');
  await t.rejects(client.getTask('w:cleanup'), { code: 'taskNotFound' });

  failing.clear();
  await client.retry('w:b');
  await cluster.advance(0);
  // 18,000 s are the five hours.
  t.strictSame(started.slice(3), ['w:b@18000', 'w:cleanup@18000']);
  t.match(await statesAfterMinute('w'), /^succeeded /);
});

t.test(
  'maxParallel counts running attempts, not elements that back off or are put off',
  async (t) => {
    const { cluster, client, failing, started, toTask } = await start(t);
    failing.add('a:1').add('a:2');
    const array = { from: 1, to: 6, maxParallel: 2 };
    await client.submit(
      toTask({ id: 'a', seconds: 1, array, maxAttempts: 2, backoff: { delay: '1h' } }),
    );
    await client.updateTask('a:3', { runAt: START + 60_000 });

    await cluster.advance('2h');
    t.strictSame(started, [
      'a:1@0',
      'a:2@0',
      'a:4@1',
      'a:5@1',
      'a:6@2',
      'a:3@60',
      'a:1@3601',
      'a:2@3601',
    ]);
  },
);

t.test(
  'an alarm runs if any member has failed, and a rollback only if its member ran',
  async (t) => {
    const { client, failing, submit, statesAfterMinute } = await start(t);
    failing.add('w:build');
    await submit('w', [
      { id: 'lint' },
      { id: 'build' },
      { id: 'deploy', dependsOn: ['build'] },
      { id: 'alarm', dependsOn: [on('lint', 'failed'), on('deploy', 'failed')] },
      { id: 'rollback', dependsOn: [on('deploy', 'ranAndFailed')] },
    ]);

    t.equal(await statesAfterMinute('w'), 'failed succeeded failed failed succeeded skipped');

    failing.clear();
    failing.add('w:deploy');
    await client.retry('w');
    t.equal(await statesAfterMinute('w'), 'failed succeeded succeeded failed succeeded succeeded');
  },
);

for (const [what, array] of [
  ['a member', {}],
  ['an array', { array: { from: 1, to: 2 } }],
] as const)
  t.test(`failFast runs the rollback of ${what} only if that had started`, async (t) => {
    const { failing, submit, statesAfterMinute } = await start(t);
    failing.add('w:lint');
    const members = [
      { id: 'lint', seconds: 1 },
      { id: 'migrate', seconds: 5, ...array },
      { id: 'deploy', delay: '1h', ...array },
      { id: 'migrateBack', dependsOn: [on('migrate', 'ranAndFailed')] },
      { id: 'deployBack', dependsOn: [on('deploy', 'ranAndFailed')] },
    ];
    await submit('w', members, { failFast: true });

    t.equal(await statesAfterMinute('w'), 'failed failed cancelled cancelled succeeded skipped');
  });

for (const force of [false, true])
  t.test(`a cancel runs the cleanup unless it is forced (force: ${force})`, async (t) => {
    const { cluster, client, started, submit, statesAfterMinute } = await start(t);
    await submit('w', [
      { id: 'test', seconds: 3 },
      { id: 'report', dependsOn: [on('test', 'finished')] },
      { id: 'cleanup', dependsOn: [on('report', 'always')] },
    ]);
    await cluster.advance('1s');

    await client.cancel('w');
    await client.cancel('w', { force });

    t.equal(
      await statesAfterMinute('w'),
      `cancelled cancelled cancelled ${force ? 'cancelled' : 'succeeded'}`,
    );
    t.strictSame(started.slice(1), force ? [] : ['w:cleanup@3']);
  });

t.test('what succeeded behind an allowed failure runs again only on request', async (t) => {
  const { client, failing, started, submit, statesAfterMinute } = await start(t);
  failing.add('w:lint');
  await submit('w', [
    { id: 'lint', allowFailure: true },
    { id: 'build', dependsOn: ['lint'] },
  ]);

  t.equal(await statesAfterMinute('w'), 'succeeded allowed succeeded');
  t.match(await client.workflows.get('w'), { allowedFailures: 1, causedBy: null });

  for (const dependents of [false, true]) {
    await client.retry('w:lint', { dependents });
    t.equal(await statesAfterMinute('w'), 'succeeded allowed succeeded');
  }
  t.strictSame(started.slice(2), ['w:lint@60', 'w:lint@120', 'w:build@120']);
});

t.test('a fallback handles a failure', async (t) => {
  const { failing, submit, statesAfterMinute } = await start(t);
  for (const id of ['one:mirror', 'two:mirror', 'two:origin']) failing.add(id);
  for (const [id, outcome] of [
    ['none', 'succeeded succeeded skipped succeeded'],
    ['one', 'succeeded allowed succeeded succeeded'],
    ['two', 'failed allowed failed failed'],
  ] as const) {
    await submit(id, [
      { id: 'mirror', allowFailure: true },
      { id: 'origin', dependsOn: [on('mirror', 'ranAndFailed')] },
      { id: 'build', dependsOn: ['mirror', on('origin', 'succeededOrSkipped')] },
    ]);
    t.equal(await statesAfterMinute(id), outcome);
  }
});

t.test(
  'failFast cancels the rest, also within an array, but not alarms and cleanups',
  async (t) => {
    const { client, failing, started, submit, statesAfterMinute } = await start(t);
    failing.add('w:tests:1');
    const members = [
      { id: 'tests', seconds: 1, array: { from: 1, to: 9, maxParallel: 1 } },
      { id: 'build', seconds: 3 },
      { id: 'publish', dependsOn: ['build'] },
      { id: 'alarm', dependsOn: [on('publish', 'failed')] },
      { id: 'cleanup', dependsOn: [on('publish', 'finished')] },
    ];
    await submit('w', members, { failFast: true });

    t.equal(await statesAfterMinute('w'), 'failed failed cancelled cancelled succeeded succeeded');
    t.match(await client.workflows.get('w:tests'), { counts: { failed: 1, cancelled: 8 } });
    t.match(await client.workflows.get('w'), { causedBy: 'w:tests:1' });
    t.strictSame(started.slice(2), ['w:alarm@3', 'w:cleanup@3']);
    await t.rejects(submit('w', members), { code: 'taskConflict' });
  },
);

t.test('a handler skips its member and what needs it, without another attempt', async (t) => {
  const { client, skipping, submit, statesAfterMinute } = await start(t);
  skipping.add('w:changes');
  await submit('w', [
    { id: 'changes', maxAttempts: 3 },
    { id: 'build', dependsOn: ['changes'] },
    { id: 'report', dependsOn: [on('build', 'succeededOrSkipped')] },
  ]);

  t.equal(await statesAfterMinute('w'), 'succeeded skipped skipped succeeded');
  t.match(await client.getTask('w:changes'), { attempts: [{ outcome: 'skipped' }] });
  t.strictSame((await client.getErrorGroups()).groups, []);
});

t.test(
  'a new run of a branch replaces the old one after its cleanup, or waits, or joins',
  async (t) => {
    const { cluster, client, started, submit, statesAfterMinute } = await start(t);
    const members = [
      { id: 'a', seconds: 4 },
      { id: 'z', seconds: 1, dependsOn: [on('a', 'always')] },
    ];
    const run = async (id: string, onConflict: 'replace' | 'coalesce', more: Member[] = []) => {
      await submit(id, [...members, ...more], { unique: { key: 'main', onConflict } });
      await cluster.advance('1s');
    };

    // r2 cancels r1, and waits for its cleanup z. r3 then takes the place of the waiting r2.
    await run('r1', 'replace');
    await run('r2', 'replace');
    await run('r3', 'coalesce', [{ id: 'added', queue: 'other', dependsOn: ['z'] }]);

    // r4 joins r3, and r5 is refused.
    const flow = client.workflow('r4', { unique: { key: 'main', onConflict: 'ignore' } });
    const handle = flow.add('work', 0, { id: 'a' });
    t.match(await flow.submit(), { id: 'r3', existing: true, uniqueKey: 'main' });
    t.equal(handle.id, 'r3:a');
    await t.rejects(submit('r5', members, { unique: 'main' }), { code: 'uniqueConflict' });

    t.equal(await statesAfterMinute('r1'), 'cancelled cancelled succeeded');
    t.equal(await statesAfterMinute('r2'), 'cancelled cancelled cancelled');
    t.strictSame(started, ['r1:a@0', 'r1:z@4', 'r3:a@5', 'r3:z@9', 'r3:added@10']);
  },
);

t.test('a schedule cannot depend on a task that does not exist', async (t) => {
  const { client, toTask } = await start(t);
  const { id: _, ...task } = toTask({ id: '', dependsOn: ['setup'] });
  const workflow = {
    tasks: [toTask({ id: 'build' }), toTask({ id: 'test', dependsOn: ['biuld'] })],
  };

  await t.rejects(client.schedules.upsert('s', { every: '1h', task }), {
    code: 'dependencyNotFound',
  });
  await t.rejects(client.schedules.upsert('s', { every: '1h', workflow }), {
    code: 'dependencyNotFound',
    message: /s:test depends on biuld/,
  });

  await client.submit(toTask({ id: 'setup' }));
  t.equal((await client.schedules.upsert('s', { every: '1h', task })).id, 's');
});

t.test('a member shows its error, and no start from before its retry', async (t) => {
  const { client, failing, submit, statesAfterMinute } = await start(t);
  const describeMembers = async (): Promise<unknown[]> => {
    const members: unknown[] = [];
    for await (const { state, error, startedAt } of client.workflows.listTasks('w'))
      members.push({ error: state === 'failed' ? error : 'none', hasStart: startedAt !== null });
    return members;
  };

  failing.add('w:a');
  await submit('w', [{ id: 'a' }, { id: 'alarm', dependsOn: [on('a', 'failed')] }]);
  t.equal(await statesAfterMinute('w'), 'failed failed succeeded');
  t.strictSame(await describeMembers(), [
    { error: (await client.getTask('w:a')).result?.error, hasStart: true },
    { error: 'none', hasStart: true },
  ]);

  failing.clear();
  await client.retry('w');
  t.equal(await statesAfterMinute('w'), 'succeeded succeeded skipped');
  t.strictSame(await describeMembers(), [
    { error: 'none', hasStart: true },
    { error: 'none', hasStart: false },
  ]);
});
