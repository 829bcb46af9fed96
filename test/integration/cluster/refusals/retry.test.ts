/**
 * The reasons for which a manual retry is refused.
 *
 * A plain retry continues from the task's stored steps, and a *fresh* retry drops them.
 *
 * A `Story` is a cluster in memory with one node, `n`. `refuses` asserts the outcome of a command,
 * and that nothing has changed. `refusesAfter` puts other commands before it in the same batch.
 * `refusesWithEffect` expects a change. `start` submits and starts a task. `run` starts a pending
 * task. `fill()` lowers the size limit so that the state is full.
 * `job(id, options, ...dependencies)` describes a task. Appending `children('a', 'w')` gives the
 * task `a` the child `w:0`. `reconcileOf` builds the leader's command for the next step of a
 * rollout.
 */

import { acceptArchive } from '../../../../src/manager/tasks/archives.ts';
import type { Command } from '../../../../src/model/command.ts';
import { taskId } from '../../../../src/model/ids.ts';
import { RECORD_LOST } from '../../../../src/model/task.ts';
import { withOptions } from '../../../../src/model/tasks/spec.ts';
import { RETRY_GRACE_MS } from '../../../../src/model/workflow.ts';
import { submit, VERSION_11 } from '../../../support/cluster/replicas.ts';
import { after, RetryStory } from '../../../support/cluster/retry-story.ts';
import {
  A,
  add,
  array,
  cancel,
  children,
  deleteTask,
  type Entry,
  FINAL,
  job,
  PROGRAM,
  program,
  putSchedule,
  putService,
  retry,
  SKIPS_OVERLAP,
  STATE_FULL,
  Story,
  setQueue,
  times,
  trigger,
  withLinks,
  workflow,
} from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';
import { slow } from '../../../support/slow.ts';

const rejected = (reason: RegExp) => ({ code: 'retryRejected', reason }) as const;
const retryFresh = (id: string): Command => ({ ...retry(id), fresh: true });
/** A step begins. The handler has seen the entries below the index `seen`, and so acts on them. */
const begin = (name: string, seen = 0): Entry => ({ kind: 'begin', name, seen });
const FAILED_AND_UNDONE: Entry[] = [
  begin('pay'),
  { kind: 'failure', name: 'pay', error: 'no' },
  begin('undo', 2),
];

t.test('a task that is unknown, is being cancelled or has succeeded is not retried', async () => {
  const cluster = new Story();
  cluster.refuses(retry('a'), { code: 'taskNotFound' });

  cluster
    .start('a')
    .accepts(cancel('a'))
    .refuses(retry('a'), { code: 'taskNotFinished', state: 'running' });
  cluster.end('a', 'succeeded').refuses(retry('a'), { code: 'taskFinished', state: 'succeeded' });
});

t.test('a task is not retried while its children are stopping', async () => {
  const cluster = new Story();
  cluster
    .start('a')
    .append('a', children('a', 'w', job(':0', { exclusive: true })))
    .run('w:0')
    .end('a', 'failed');

  cluster.refuses(retry('a'), { code: 'taskNotFinished', state: 'pending' });
  cluster
    .accepts({ ...cancel('a'), force: true })
    .refuses(retry('a'), rejected(/children are still being cancelled/));
});

t.test('neither a workflow nor an unfinished task with steps starts afresh', async () => {
  // So early that the time 0, which stands for no retry, is recent.
  const cluster = new Story(1);
  cluster
    .accepts(add(workflow('w', job(':0'))))
    .refuses(retryFresh('w'), rejected(/a workflow has no/));

  cluster.start('a').accepts(retryFresh('a')).append('a', begin('s'));
  cluster.refuses(retryFresh('a'), rejected(/cancel it first/));

  // Soon after a fresh retry, another one counts as a repeated request, and is accepted.
  cluster.accepts(retry('a')).end('a', 'failed').accepts(retryFresh('a'));
  cluster.run('a').append('a', begin('s')).accepts(retryFresh('a'));
  cluster.wait(RETRY_GRACE_MS).refuses(retryFresh('a'), rejected(/cancel it first/));
});

t.test('a member is not retried while its workflow stops, or after that was deleted', async () => {
  const cluster = new Story();
  cluster
    .accepts(add(workflow('w', job(':0'), job(':1'))))
    .run('w:0')
    .run('w:1')
    .end('w:0', 'failed');

  cluster
    .accepts(retry('w:0'), cancel('w'))
    .refuses(retry('w:0'), rejected(/its workflow w is stopping/));

  cluster.end('w:1', 'cancelled').accepts(deleteTask('w'));
  cluster.refuses(retry('w:0'), rejected(/its workflow w was deleted/));
  cluster.accepts(submit('w')).refuses(retry('w:0'), rejected(/its workflow w was deleted/));
});

t.test('a member is not retried if only the outcome of its workflow is left', async () => {
  const cluster = new Story();
  const waiting = withLinks(job('b', { delay: 1000 }), {
    dependsOn: [{ id: taskId('w'), on: 'finished' }],
  });
  cluster.accepts(add(workflow('w', job(':0'))), add(waiting), cancel('w:0'));

  cluster.accepts(deleteTask('w')).refuses(retry('w:0'), rejected(/its workflow w was deleted/));
});

t.test('in a workflow that has succeeded, only an allowed failure is retried', async () => {
  const cluster = new Story();
  const onFailure = withLinks(job(':1'), { dependsOn: [{ id: taskId(':0'), on: 'failed' }] });
  cluster.accepts(add(workflow('w', job(':0'), onFailure, job(':2', { allowFailure: true }))));
  cluster.run('w:0').end('w:0', 'succeeded').run('w:2').end('w:2', 'failed');

  cluster.refuses(retry('w:1'), rejected(/its workflow w has succeeded/));
  cluster.accepts(retry('w:2'));
});

t.test('the retry of a workflow leaves out a deleted member', async (t) => {
  const cluster = new Story();
  cluster.accepts(add(workflow('w', job(':0'), job(':1'))), cancel('w')).accepts(deleteTask('w:0'));

  cluster.refusesWithEffect(retry('w'), { code: 'ok' });
  t.same([...cluster.state.tasks.values()].map(({ id }) => id).sort(), ['w', 'w:1']);
});

t.test('a retry does not pass its own deadline or that of its workflow', async () => {
  const cluster = new Story();
  const deadline = cluster.at + 10;
  cluster.accepts(
    submit('a', { deadline }),
    add(withOptions(workflow('w', job(':0')), { deadline })),
    cancel('a'),
    cancel('w'),
  );

  cluster
    .wait(10)
    .refuses(retry('a'), { code: 'deadlineExceeded', taskId: 'a', deadline: 'deadline' });
  cluster.refuses(retry('w:0'), { code: 'deadlineExceeded', taskId: 'w' });
});

t.test('a retry takes no unique key from another task', async () => {
  const cluster = new Story();
  const unique = { key: 'k' };
  cluster.accepts(submit('a', { unique }), cancel('a'), submit('b', { unique }));

  cluster.refuses(retry('a'), { code: 'uniqueConflict', key: 'k', holder: 'b' });
  cluster.accepts(cancel('b'), retry('a'));
});

t.test('a retried run follows the present overlap of its schedule', async () => {
  const cluster = new Story();
  cluster.accepts(putSchedule(), trigger('a'), trigger('b'), cancel('a'), retry('a'), cancel('a'));

  cluster.accepts(putSchedule(SKIPS_OVERLAP)).refuses(retry('a'), {
    code: 'uniqueConflict',
    holder: 'b',
  });
  cluster.accepts(cancel('b'), retry('a'));
});

t.test('a retry needs the dependency that the task had', async () => {
  const cluster = new Story();
  const missing = { code: 'dependencyNotFound', taskId: 'b', dependency: 'a' } as const;
  cluster.accepts(submit('a'), add(job('b', {}, 'a')), cancel('a')).accepts(deleteTask('a'));

  cluster.refuses(retry('b'), missing);
  cluster.accepts(submit('a')).refuses(retry('b'), missing);
});

t.test('a program that has run needs only the dependencies that gave it variables', async () => {
  const run = { type: 'exec', argv: ['false'], env: {}, cwd: null } as const;
  const cluster = new RetryStory().start('silent').end('silent', 'succeeded');
  cluster.start('build').report('build', 'succeeded', { value: 'app.tar' });
  for (const id of ['silent', 'build']) {
    const after = `after-${id}`;
    cluster
      .accepts(add({ ...job(after, {}, id), run }))
      .run(after)
      .end(after, 'failed');
    cluster.accepts(deleteTask(id));
  }

  cluster.refuses(retry('after-build'), { code: 'dependencyNotFound' });
  cluster.accepts(retry('after-silent')).run('after-silent').end('after-silent', 'failed');
  cluster.accepts(retry('after-silent'));
});

t.test('a task does not skip a dependency that runs again', async () => {
  const cluster = new RetryStory().start('gone').end('gone', 'succeeded');
  cluster.start('optional', { allowFailure: true }).end('optional', 'failed');
  cluster
    .accepts(add(job('a', {}, 'gone', 'optional')))
    .run('a')
    .end('a', 'failed');

  cluster.accepts(deleteTask('gone'), retry('optional'));
  cluster.refuses(retry('a'), { code: 'dependencyNotFound' });
});

t.test('a task does not skip a dependency that has another outcome by now', async () => {
  const cluster = new RetryStory().start('charge').end('charge', 'succeeded');
  cluster.start('ship').end('ship', 'failed');
  cluster.accepts(add(after(job('refund', {}, 'charge'), 'ship', 'ranAndFailed')));
  cluster.run('refund').end('refund', 'failed').accepts(deleteTask('charge'));
  cluster.accepts(retry('refund')).run('refund').end('refund', 'failed');

  cluster.accepts({ ...retry('ship'), afterRollback: true });
  cluster.run('ship').end('ship', 'succeeded');
  cluster.refuses(retry('refund'), { code: 'dependencyNotFound' });
  cluster.accepts(deleteTask('ship')).refuses(retry('refund'), { code: 'dependencyNotFound' });
});

t.test('a task does not skip an optional dependency whose retry was cancelled', async () => {
  const cluster = new RetryStory().start('gone').end('gone', 'succeeded');
  cluster.start('optional', { allowFailure: true }).end('optional', 'failed');
  cluster.accepts(add(job('a', {}, 'gone', 'optional')));
  cluster.run('a').end('a', 'failed');

  cluster.accepts(deleteTask('gone'), retry('optional'), cancel('optional'));
  cluster.refuses(retry('a'), { code: 'dependencyNotFound' });
});

t.test('before version 12, a task that has run needs its dependency', async () => {
  const cluster = new RetryStory();
  for (const { state } of [cluster.leader, cluster.follower, cluster.restarted])
    state.version = VERSION_11;
  cluster.start('first').end('first', 'succeeded');
  cluster
    .accepts(add(job('a', {}, 'first')))
    .run('a')
    .end('a', 'failed');

  cluster.accepts(deleteTask('first')).refuses(retry('a'), { code: 'dependencyNotFound' });
});

for (const [kind, options] of [
  ['handler', {}],
  ['program', { run: PROGRAM }],
] as const)
  t.test(`a ${kind} that skips its dependency does not go behind its dependent`, async () => {
    const cluster = new RetryStory().accepts(setQueue('work', { ordered: true }));
    cluster.start('first').end('first', 'succeeded');
    cluster.accepts(add(job('a', { ...options, queue: 'work', group: 'g' }, 'first')));
    cluster.run('a').end('a', 'failed').accepts(deleteTask('first'));

    const dependsOn = [{ id: A, on: 'finished' }] as const;
    cluster.accepts(add(withLinks(job('b', { group: 'g' }), { dependsOn })));
    cluster.refuses(retry('a'), rejected(/runs in order.* depend on a/));
    cluster.accepts(cancel('b')).accepts(retry('a'));
  });

t.test('a refund that skips its dependencies does not go behind its dependent', async () => {
  const cluster = new RetryStory().accepts(setQueue('work', { ordered: true }));
  cluster.start('charge').end('charge', 'succeeded');
  cluster.start('ship').end('ship', 'failed');
  const refund = job('a', { queue: 'work', group: 'g' }, 'charge');
  cluster.accepts(add(after(refund, 'ship', 'ranAndFailed')));
  cluster.run('a').end('a', 'failed').accepts(deleteTask('charge'));

  cluster.accepts(add(after(job('b', { group: 'g' }), 'a', 'finished')));
  cluster.refuses(retry('a'), rejected(/runs in order.* depend on a/));
  cluster.accepts(cancel('b')).accepts(retry('a'));
});

t.test('a task is not retried without the files that were sent with it', async () => {
  const input = acceptArchive(Buffer.from('files').toString('base64'));
  const sender = (id: string) =>
    add({ ...job(id, { run: { ...PROGRAM, archiveSha256: input.sha256 } }), input });
  const cluster = new Story().accepts(sender('a'), cancel('a')).accepts(retry('a'));

  // The archives of finished tasks get only a share of this limit.
  cluster.configure({ maxPayloadStorageBytes: 1 << 10 }).accepts(cancel('a'));
  cluster.refuses(retry('a'), rejected(/files that were sent with it are no longer kept/));
});

t.test('a retried task does not go behind its dependent in an ordered group', async () => {
  const cluster = new Story();
  const after = (id: string, dependency: string) =>
    add(
      withLinks(job(id, { group: 'g' }), {
        dependsOn: [{ id: taskId(dependency), on: 'finished' }],
      }),
    );

  cluster.accepts(
    setQueue('work', { ordered: true }),
    submit('a', { group: 'g' }),
    after('b', 'a'),
    cancel('a'),
  );
  cluster.refuses(retry('a'), rejected(/runs in order.* depend on a/));

  cluster.accepts(
    // The wait can also be indirect, through a task in another queue.
    submit('behind', { group: 'g' }),
    add(job('c', { queue: 'unordered' }, 'behind')),
    after('d', 'c'),
    cancel('c'),
  );
  cluster.refuses(retry('c'), rejected(/runs in order.* depend on c/));

  cluster.accepts(cancel('b'), retry('c'));
  cluster.accepts(cancel('c'), setQueue('work', { ordered: false }), retry('c'));
});

slow.test(
  'a retry is refused if its dependencies are too many to rule out such a wait',
  async () => {
    const cluster = new Story();
    const roots = times(500, (i) => `r${i}`);
    const followers = times(501, (i) => `f${i}`);
    cluster.accepts(
      setQueue('another', { ordered: true }),
      ...roots.map((id) => submit(id)),
      ...followers.map((id) => add(job(id, {}, ...roots))),
      add(job('a', {}, ...followers)),
      add(withLinks(job('b'), { dependsOn: [{ id: A, on: 'finished' }] })),
      cancel('a'),
    );

    cluster.refuses(retry('a'), rejected(/runs in order.* depend on a/));
  },
);

t.test('a retry needs room in its queue and in the state', async () => {
  const cluster = new Story();
  cluster.accepts(submit('a'), cancel('a'), submit('b'), setQueue('work', { maxPending: 1 }));

  cluster.refuses(retry('a'), { code: 'queueFull', queue: 'work' });
  cluster.accepts(cancel('b')).fill().refuses(retry('a'), STATE_FULL);
});

t.test('the tasks of a service are not retried', async () => {
  const cluster = new Story();
  const instance = cluster.accepts(putService('web')).addInstance('web');
  cluster
    .accepts(cancel(instance))
    .refuses(retry(instance), rejected(/an instance of service web/));

  cluster.accepts(putService('db', {}, { beforeRollout: program() }));
  // This step of the rollout submits the `beforeRollout` task.
  cluster.accepts(cluster.reconcileOf('db', { hasHoldAction: true }));
  const migration = cluster.state.services.byId.get('db')?.beforeRolloutTaskId as string;
  cluster
    .accepts(cancel(migration))
    .refuses(retry(migration), rejected(/beforeRollout of service db/));
});

t.test('a task whose record was lost is not retried', async () => {
  const cluster = new Story();
  const error = { ...RECORD_LOST, message: 'its input was lost' };
  cluster.start('a').report('a', 'failed', { ...FINAL, errors: [{ ...error, code: 'other' }] });

  cluster
    .accepts(retry('a'))
    .run('a')
    .report('a', 'failed', { ...FINAL, errors: [error] });
  cluster.refuses(retry('a'), rejected(/after disk damage, its input was lost/));
});

t.test('a handler that has acted on a failure only starts afresh', async () => {
  const cluster = new Story();
  cluster
    .start('a')
    .append('a', ...FAILED_AND_UNDONE)
    .end('a', 'failed');

  cluster.refuses(retry('a'), rejected(/other work after the failure of "pay"/));

  cluster
    .accepts(retryFresh('a'))
    .run('a')
    .append('a', ...FAILED_AND_UNDONE.slice(0, 2));
  cluster.end('a', 'failed').accepts(retry('a'));
});

t.test('a handler that has acted on a cancel only starts afresh', async () => {
  const cluster = new Story();
  cluster.start('a').append('a', begin('pay')).accepts(cancel('a')).append('a', begin('undo', 2));
  cluster.end('a', 'failed').refuses(retry('a'), rejected(/other work after the cancel/));

  cluster.start('b').append('b', begin('pay')).accepts(cancel('b')).append('b', begin('undo', 2));
  cluster.end('b', 'cancelled').refuses(retry('b'), rejected(/has acted on the cancel/));
  cluster.accepts(retryFresh('b'));
});

t.test('a parent is not retried if its failed child cannot be', async () => {
  const cluster = new Story();
  cluster
    .start('a')
    .append('a', children('a', 'w'))
    .run('w:0')
    .append('w:0', ...FAILED_AND_UNDONE);

  cluster
    .end('w:0', 'failed')
    .end('a', 'failed')
    .refuses(retry('a'), rejected(/child w:0 must be retried first/));
  cluster.accepts(deleteTask('w')).refuses(retry('a'), rejected(/its children were deleted/));
});

t.test('a parent is retried if its children have succeeded since', async () => {
  const cluster = new Story();
  cluster
    .start('a')
    .append('a', children('a', 'w'))
    .run('w:0')
    .end('w:0', 'failed')
    .end('a', 'failed');
  cluster
    .accepts(retry('w:0'))
    .run('w:0')
    .end('w:0', 'succeeded')
    .accepts(deleteTask('w'), retry('a'));
});

t.test('a parent is retried if both a child and a step of its own have failed', async () => {
  const cluster = new Story();
  cluster.start('b').append('b', begin('pay'), children('b', 'x')).run('x:0').end('x:0', 'failed');
  cluster
    .append('b', { kind: 'failure', name: 'pay', error: 'no' })
    .end('b', 'failed')
    .accepts(retry('b'));
});

slow.test(
  'an array is not retried while it takes over the results of the holder of its key',
  async () => {
    const cluster = new Story();
    const { unique } = job('', { unique: { key: 'k', onConflict: 'ignore' } }).own;
    const keyed = (id: string) => withOptions(array(id, 1), { unique });
    cluster.accepts(add(keyed('holder')), add(workflow('w', keyed(':0')))).run('holder:0');

    // The copy of this result is all the work that one batch may do.
    cluster.report('holder:0', 'succeeded', { value: 'x'.repeat(4 << 20) });
    cluster.refusesAfter([], retry('w:0'), rejected(/it is stopping its tasks/));
  },
);

const BEGIN_ANSWER: Entry = { kind: 'begin', name: 'answer', seen: 0 };
const ABORTED_ANSWER: Entry = { kind: 'step', name: 'answer', payload: '11', wasAborted: true };

/** Cancels `a` during a step, which then returns a value that may be incomplete. */
const abortStep = (cluster: Story): Story =>
  cluster
    .start('a')
    .append('a', BEGIN_ANSWER)
    .accepts(cancel('a'))
    .append('a', ABORTED_ANSWER)
    .end('a', 'cancelled');

t.test('a retry must say what happens to an aborted step', async () => {
  for (const choice of [
    { abortedSteps: 'repeat' },
    { abortedSteps: 'keep' },
    { fresh: true },
  ] as const) {
    const cluster = abortStep(new Story());
    cluster.refuses(retry('a'), { code: 'retryRejected', reason: /the step "answer" returned/ });
    cluster.accepts({ ...retry('a'), ...choice });
  }
});

t.test('the aborted step of a child needs a choice, until that child is retried', async () => {
  const cluster = new Story();
  cluster.start('a').append('a', children('a', 'w')).run('w:0').append('w:0', BEGIN_ANSWER);

  cluster
    .accepts(cancel('a'))
    .append('w:0', ABORTED_ANSWER)
    .end('w:0', 'cancelled')
    .end('a', 'cancelled');
  cluster.refuses(retry('a'), { code: 'retryRejected', reason: /"answer" of its child w:0/ });

  cluster
    .accepts({ ...retry('w:0'), fresh: true })
    .run('w:0')
    .end('w:0', 'succeeded');
  cluster.accepts(retry('a'));
});
